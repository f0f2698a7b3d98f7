package remote

import (
	"cmp"
	"encoding/json"
	"slices"
	"time"

	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/internal/metastore"
)

const (
	askTimeout   = 2 * time.Second
	checkTimeout = 15 * time.Second // for all requests of a thorough check
)

// Probe names the subject of a thorough check. Topic and Source may be empty.
type Probe struct {
	Remote string `json:"remote"`
	Topic  string `json:"topic"`  // in the remote cluster
	Source string `json:"source"` // in this cluster
}

type query struct {
	Version uint64 `json:"version"` // of the metastore
	Probe   *Probe `json:"probe,omitempty"`
}

// Report is one node's view of the remotes.
type Report struct {
	Node      string   `json:"node"`
	Keys      []string `json:"keys"` // versions of the current and previous secrets
	Insecure  bool     `json:"insecure"`
	Backlog   int64    `json:"backlog"` // accepted but undispatched messages
	HeldBytes int64    `json:"held_bytes"`
	Uses      []Use    `json:"uses"`
	Verdict   Verdict  `json:"verdict"` // of the probe

	Silent bool `json:"-"` // no response; only Node is set
	dead   bool
}

// Use describes one remote on one node.
type Use struct {
	Remote string `json:"remote"`
	Credential
	Backoff    time.Duration `json:"backoff"`
	ChunkBytes int           `json:"chunk_bytes"`
}

// Credential reports whether a node can use a remote.
type Credential struct {
	Node string `json:"node"`
	// State is ready, stale, credential_unreadable, node_insecure, missing or unknown.
	State       Class  `json:"state"`
	Version     uint64 `json:"credential_version,omitempty"`
	KeyVersion  string `json:"key_version,omitempty"`
	Fingerprint string `json:"fingerprint,omitempty"`
	Contact
}

// Contact describes a node's last requests to a remote. Times are Unix seconds.
type Contact struct {
	LastOKAt     int64   `json:"last_ok_at,omitempty"`
	LastError    string  `json:"last_error,omitempty"`
	CertNotAfter int64   `json:"server_cert_not_after,omitempty"`
	RTTMs        float64 `json:"rtt_ms,omitempty"`
}

// CredentialOf returns a remote's state on the reporting node.
func (r *Report) CredentialOf(remote *metastore.Remote) Credential {
	at := slices.IndexFunc(r.Uses, func(u Use) bool { return u.Remote == remote.Name })
	switch {
	case r.Silent:
		return Credential{Node: r.Node, State: Unknown}
	case at < 0:
		return Credential{Node: r.Node, State: "missing"}
	}
	c := r.Uses[at].Credential
	if c.Version < remote.CredentialVersion {
		c.State = Stale
	}
	return c
}

// Here returns this node's report.
func (m *Remotes) Here() Report {
	r := Report{
		Node: m.opts.Node, Insecure: !m.Enabled(), Backlog: m.opts.Engine.Backlog(),
		Keys: []string{secret(m.opts.Secret).Version(), secret(m.opts.PreviousSecret).Version()},
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.followLocked()
	r.HeldBytes = m.held
	for _, p := range m.peers {
		r.Uses = append(r.Uses, p.useLocked())
	}
	return r
}

func (p *peer) useLocked() Use {
	u := Use{Remote: p.Name, ChunkBytes: p.chunkBytes, Credential: Credential{
		Node: p.m.opts.Node, State: "ready", Version: p.CredentialVersion,
		KeyVersion: p.Password.KeyVersion, Fingerprint: p.Password.Fingerprint, Contact: p.contact,
	}}
	if p.gate.closedBy != nil {
		u.Backoff = p.gate.backoff
	}
	if f := p.unusable; f != nil {
		u.LastError = f.Error()
		if f.Class != DestinationRefused { // which is no fault of the credential
			u.State = f.Class
		}
	}
	return u
}

// Nodes returns each member's report, sorted by name.
func (m *Remotes) Nodes() []Report { return m.askAll(nil) }

// askAll returns a report for each member that has not been removed. If p is not nil, each node
// also runs that check.
func (m *Remotes) askAll(p *Probe) (all []Report) {
	state := m.store.State()
	q := query{state.Sequence(), p}
	body := &wire.AboutRemotes{JSON: must(json.Marshal(q))}
	call := rpc.Call{Op: wire.OpRemotes, Body: body, Budget: askTimeout}
	if p != nil {
		call.Budget += checkTimeout
	}

	var calls []*rpc.Pending // parallel to all; nil for a dead member
	for _, member := range state.Members() {
		if m.opts.Calls == nil || member.ID == m.opts.Node || member.Removed {
			continue
		}
		var pending *rpc.Pending
		if !member.Dead {
			call.Peer = member.ID
			pending = m.opts.Calls.Start(call)
		}
		all = append(all, Report{Node: member.ID, dead: member.Dead})
		calls = append(calls, pending)
	}

	// This node does its own part while the calls are in flight.
	all = append(all, m.respond(q))
	for i, pending := range calls {
		if pending == nil || receiveReport(pending, &all[i]) != nil {
			all[i].Silent = true
		}
	}
	slices.SortFunc(all, func(a, b Report) int { return cmp.Compare(a.Node, b.Node) })
	return all
}

func receiveReport(pending *rpc.Pending, into *Report) error {
	var reply wire.AboutRemotes
	if err := pending.Wait(&reply); err != nil {
		return err
	}
	return json.Unmarshal(reply.JSON, into)
}

func (m *Remotes) serve() {
	m.opts.Calls.Handle(wire.OpRemotes, rpc.Unbounded, func(r *rpc.Request) (wire.Message, error) {
		var body wire.AboutRemotes
		var q query
		if err := r.Decode(&body); err != nil {
			return nil, err
		}
		if err := json.Unmarshal(body.JSON, &q); err != nil {
			return nil, err
		}
		// If the wait times out, respond reports this node as stale.
		m.opts.Engine.AwaitApplied(q.Version, m.env.Now().Add(askTimeout/2))
		return &wire.AboutRemotes{JSON: must(json.Marshal(m.respond(q)))}, nil
	})
}

// respond is one node's part of askAll.
func (m *Remotes) respond(q query) Report {
	r := m.Here()
	if m.store.Version() < q.Version {
		r.Verdict.Failure = Failf(Stale, "the node has not applied the latest metadata")
	} else if q.Probe != nil {
		r.Verdict = m.probe(q.Probe)
	}
	return r
}

// probe runs a thorough check on this node.
func (m *Remotes) probe(q *Probe) (v Verdict) {
	m.mu.Lock()
	m.followLocked()
	p := m.peerLocked(q.Remote)
	m.mu.Unlock()
	if p == nil {
		return Verdict{Failure: Failf(RemoteMissing, "there is no remote %s", q.Remote)}
	}
	if p.unusable != nil {
		return Verdict{Failure: p.unusable}
	}

	// The check runs in a task of its own, so that this one can cancel it at the timeout or when
	// the node stops.
	c := &check{peer: p, scope: new(scope), topic: q.Topic}
	ended := m.env.NewEvent()
	running := m.env.NewGroup()
	running.Go("remote probe", func() {
		v.Failure = c.fullCheck(m.store, q.Source)
		ended.Set()
	})
	m.scope.run(func() { ended.WaitUntil(m.env.Now().Add(checkTimeout)) }, ended.Set)
	c.scope.close()
	running.Wait()

	v.TargetID = c.found.ID
	if c.mayProduce {
		v.Can = Capabilities{MaxMessages: maxBatch, Zstd: true}
	}
	if v.Failure == errStopping {
		v.Failure = Failf(Unavailable, "the remote did not respond within %v", checkTimeout)
	}
	return v
}

// Checks holds each live node's verdict. It is never empty.
type Checks []Verdict

// Failure returns the first failure, or nil.
func (all Checks) Failure() *Failure {
	for _, v := range all {
		if v.Failure != nil {
			return v.Failure
		}
	}
	return nil
}

// Error implements error, so that failed checks can reject a change.
func (all Checks) Error() string { return "a check of the remote failed: " + all.Failure().Error() }

// checkAll checks a remote from every live node, because any of them may come to own a partition.
func (m *Remotes) checkAll(p Probe) (all Checks) {
	for _, r := range m.askAll(&p) {
		if r.dead {
			continue
		}
		v := r.Verdict
		// A link stores one target ID, so every node must reach the topic that the first one did.
		bothPassed := v.Failure == nil && len(all) > 0 && all[0].Failure == nil
		switch {
		case r.Silent:
			v.Failure = Failf(Unreachable, "node %s is not responding", r.Node)
		case bothPassed && v.TargetID != all[0].TargetID:
			v.Failure = Failf(TargetDisagreement, "%s and %s reach different topics", all[0].Node, r.Node)
		}
		v.Node, v.Result = r.Node, "pass"
		if v.Failure != nil {
			v.Result = "fail"
		}
		all = append(all, v)
	}
	return all
}

// Test checks a remote from every live node. It may fail with *QuotaError or metastore's
// ErrInvalid, ErrRemoteNotFound or ErrNotFound.
func (m *Remotes) Test(p Probe) (Checks, error) {
	if err := metastore.ValidateName(p.Topic); err != nil && p.Topic != "" {
		return nil, err
	}
	if _, err := m.Get(p.Remote); err != nil {
		return nil, err
	}
	if _, found := m.store.Get(p.Source); !found && p.Source != "" {
		return nil, metastore.ErrNotFound
	}
	if err := m.spend(testsOf(p.Remote)); err != nil {
		return nil, err
	}
	return m.checkAll(p), nil
}
