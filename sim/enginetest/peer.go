package enginetest

import (
	"cmp"
	"errors"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/routing"
	"narad/internal/metastore"
)

// Peer is one engine of a trio, with the task that stands in for its Raft groups.
type Peer struct {
	*Lab
	routing.Cluster // nil, so a method that routing.go lacks panics

	Trio  *Trio
	Name  string
	Store *metastore.Replica

	// The state of its groups.
	Applied, Synced int      // counts of the log's entries
	Leads           int      // the term that it serves, or 0
	NeedsFill       bool     // it will copy its replicas from the leader
	Jobs            []func() // for its task to run; see [Peer.On]
	Repairs         int      // how often its engine has asked for a fill
	Hurries         int      // how often its engine has called [routing.Term.Hurry]

	// Conditions that a script sets.
	Cut       bool          // it hears nothing, and its proposals go nowhere
	InDoubt   bool          // the result of [routing.Term.InDoubt]
	StaleMeta bool          // it does not follow the trio's metadata
	Unsynced  bool          // it applies entries, but does not sync them
	Lapsed    bool          // its membership lease has expired
	Silent    string        // a member that does not answer its surveys
	Clock     routing.Clock // what it knows of the leader's, if anything

	OnFetch  func() // runs before each request of a fill
	OnSurvey func() // runs while a survey asks the other members
	// OnSend stands in for the owners of other nodes' partitions.
	OnSend func(routing.Commit) (routing.CommitResult, error)
}

// Up starts the engine. It applies again what it had not synced.
func (n *Peer) Up() {
	n.Store = metastore.NewReplica(func(plan metastore.Plan) error {
		if n.Trio.MetaErr != nil {
			return n.Trio.MetaErr
		}
		change, err := plan(n.Trio.Meta)
		next := n.Trio.Meta
		if err == nil && change.Op != "" {
			next, err = next.Apply(change)
		}
		if err == nil {
			n.Trio.Meta = next
			n.Store.Publish(next)
		}
		return err
	})
	n.Store.Publish(n.Trio.Meta)
	o := n.Trio.options
	o.Metastore, o.Cluster = n.Metastore(), n
	n.Applied, n.Leads, n.Jobs, n.NeedsFill = n.Synced, 0, nil, false
	require.NoError(n.T, n.Boot(o))
	n.Call(func(e *engine.Core) {
		e.AttachGroups(n)
		e.Env().Go("groups", func() {
			for step := 0; ; step++ {
				n.step(e, step)
				e.Env().Sleep(TrioStep)
			}
		})
	})
}

// Stop shuts the engine down gracefully.
func (n *Peer) Stop() {
	n.Cut = true
	n.Call(func(e *engine.Core) { require.NoError(n.T, e.Close()) })
	n.Machine.CrashProcess()
}

// Format gives an empty disk an empty WAL. The trio's volumes are members before their first start,
// which would otherwise look as if they had lost theirs.
func (n *Peer) Format() {
	d := n.Machine.Disk()
	for _, dir := range []string{"data", "data/ingress", "data/ingress/produce"} {
		_, err := d.Mkdir(d.Root(), dir)
		require.NoError(n.T, err)
	}
	n.Tamper("ingress/produce"+FirstWALSegment, ReplaceBy(nil))
	d.SyncAll()
}

// Metastore returns the peer's view of the trio's metadata, for an engine's options.
func (n *Peer) Metastore() PeerStore { return PeerStore{n.Store} }

// PeerStore is a replica that stays open when its engine closes.
type PeerStore struct{ *metastore.Replica }

func (PeerStore) Close() error { return nil }

// step does what the groups' tasks would.
func (n *Peer) step(e *engine.Core, step int) {
	c := n.Trio
	for len(n.Jobs) > 0 {
		job := n.Jobs[0]
		n.Jobs = n.Jobs[1:]
		job()
	}
	if n.Leads != 0 && step%10 == 0 {
		n.EachReplica(routing.Replica.Tick)
	}
	if n.Cut {
		return
	}
	if !n.StaleMeta {
		n.Store.Publish(c.Meta)
	}
	if n.Leads != 0 && n.Leads != c.Term {
		n.EachReplica(routing.Replica.StepDown)
		n.Leads = 0
	}

	err := n.CatchUp()
	if err == nil && c.Leader == n && n.Leads == 0 && n.Applied == len(c.Log) {
		n.Leads = c.Term
		err = n.EachGroup(func(group int, r routing.Replica) error { return r.Lead(peerTerm{n, group}) })
		if err != nil {
			n.EachReplica(routing.Replica.StepDown)
			n.Leads = 0
		}
	}
	if err == nil && step%100 == 0 && !n.Unsynced {
		if err = n.EachGroup(func(_ int, r routing.Replica) error { return r.Sync() }); err == nil {
			n.Synced = n.Applied
		}
	}
	if errors.Is(err, routing.ErrReplicaDamaged) {
		n.NeedsFill = true
	} else if err != nil && !errors.Is(err, routing.ErrNotReady) {
		require.NoError(n.T, err)
	}
}

// CatchUp fills the replicas if they need it, and applies the log.
func (n *Peer) CatchUp() error {
	c := n.Trio
	if source := c.Leader; source != nil && source != n && source.Leads != 0 && (n.NeedsFill || n.Applied < c.Base) {
		index := source.Applied
		err := n.EachGroup(func(group int, r routing.Replica) error {
			err := r.Fill(func(request []byte) (reply []byte, err error) {
				if n.OnFetch != nil {
					n.OnFetch()
				}
				n.On(source, func() { reply, err = source.Engine.Replica(group).Serve(request) })
				require.Less(c.T, len(reply), MaxEntryBytes)
				return reply, err
			})
			return errors.Join(err, r.Sync())
		})
		if err != nil {
			return err
		}
		n.NeedsFill = false
		n.Applied = max(n.Applied, index)
		n.Synced = n.Applied
	}
	if n.Applied < c.Base {
		return routing.ErrNotReady
	}

	end := len(c.Log)
	err := n.EachGroup(func(group int, r routing.Replica) error {
		var entries [][]byte
		for _, p := range c.Log[n.Applied:end] {
			if p.Group == group {
				entries = append(entries, p.Entry)
			}
		}
		return r.Apply(entries, uint64(end), cmp.Or(n.Clock, routing.UnknownClock))
	})
	if err == nil {
		n.Applied = end
	}
	return err
}

// On runs do on another peer's task, for a task of n.
func (n *Peer) On(other *Peer, do func()) {
	done := false
	other.Jobs = append(other.Jobs, func() {
		do()
		done = true
	})
	for !done {
		n.Engine.Env().Sleep(time.Millisecond)
	}
}

// EachGroup calls do for each group until it fails.
func (n *Peer) EachGroup(do func(group int, r routing.Replica) error) error {
	for group := 1; group <= metastore.Groups; group++ {
		if err := do(group, n.Engine.Replica(group)); err != nil {
			return err
		}
	}
	return nil
}

// EachReplica calls do for each group.
func (n *Peer) EachReplica(do func(routing.Replica)) {
	_ = n.EachGroup(func(_ int, r routing.Replica) error { do(r); return nil })
}
