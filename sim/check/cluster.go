package check

import (
	"fmt"
	"slices"
	"strings"

	"narad/cluster/move"
	"narad/engine"
	"narad/env"
	"narad/internal/base"
	"narad/internal/metastore"
	"narad/internal/record"
	"narad/sim"
)

// Nodes checks the promises that no single node can keep. Each volume of the cluster has a [Node]
// for its local promises. The committed state of the metastore is the truth about topics and
// owners, and the disks are the truth about stored messages.
type Nodes struct {
	World    *sim.World
	Messages *Messages
	// Prompt is set if no disk stalls, no link is slow and no task is held without a
	// [Nodes.Disturb]. Only then can the checks demand times, and causes for errors.
	Prompt bool

	all       []*Node // also the ones of destroyed volumes
	observers []Observer
	state     *metastore.State
	changedAt env.Instant // of the newest change
	lives     map[topicKey]*life
	names     map[string]*nameShadow
	homes     map[incKey]*home
	origins   map[record.Origin][]*Copy
	detours   map[stray]bool
	leases    map[base.Nonce]*grant
	newest    map[keyOfTopic]*Copy // the stored message of each key that was sent last
	disturbed map[string]*disturbance

	requesters map[string]*requester
}

// Observer lets further checks follow a cluster. Each function may be nil, and none may park.
type Observer struct {
	// Event gets each event of an engine or of a package above it, after the other checks.
	Event func(n *Node, event any)
	// Committed gets each change of the metastore, before any replica shows it.
	Committed func(before, after *metastore.State)
	// Stored gets each record when it becomes visible in a partition for the first time.
	Stored func(*Copy)
	// Down is called at the end of each life of a node.
	Down func(*Node)
}

// NewNodes returns the checker of a cluster without nodes.
func NewNodes(w *sim.World, messages *Messages) *Nodes {
	return &Nodes{
		World: w, Messages: messages, state: &metastore.State{},
		lives: map[topicKey]*life{}, names: map[string]*nameShadow{}, homes: map[incKey]*home{},
		origins: map[record.Origin][]*Copy{}, detours: map[stray]bool{}, leases: map[base.Nonce]*grant{},
		newest: map[keyOfTopic]*Copy{}, disturbed: map[string]*disturbance{},
		requesters: map[string]*requester{},
	}
}

// member is the part of a [Node] that only a cluster needs.
type member struct {
	cluster   *Nodes // nil: a lone node
	volume    string
	destroyed bool   // the volume is gone for good
	retired   bool   // the node has left the cluster, and was switched off
	source    uint32 // names its ingress log in origins; 0 until a commit shows it
}

// Add makes n the checker of a volume of the cluster.
func (c *Nodes) Add(n *Node, volume string) {
	n.cluster, n.volume = c, volume
	c.all = append(c.all, n)
}

// Observe adds an observer.
func (c *Nodes) Observe(o Observer) { c.observers = append(c.observers, o) }

// State returns the newest committed state of the metastore.
func (c *Nodes) State() *metastore.State { return c.state }

// Goal records that a situation was reached.
func (c *Nodes) Goal(name string) { c.all[0].Goal(name) }

// Destroy records that the volume is gone for good. A lost volume excuses the loss of the messages
// whose only copy it had (FAIL-17).
func (n *Node) Destroy() {
	n.destroyed = true
	for _, p := range n.order {
		p.endHistory(n.now())
	}
}

// Retire records that the node has left the cluster and is switched off. A departure excuses no
// loss.
func (n *Node) Retire() { n.retired = true }

// ListenAbove returns the listener for the packages above the engine. Call it after [Node.Listen].
func (n *Node) ListenAbove() func(any) {
	life := n.life
	return func(v any) {
		if life != n.life {
			return
		}
		if n.World.Logging() {
			n.World.Logf("%T %+v", v, v)
		}
		n.seeForwarding(v)
		n.seeRequester(v)
		if v, is := v.(move.Reproducing); is {
			n.reproduces(v)
		}
		n.cluster.tell(n, v)
	}
}

// see gets an event of an engine, after the checks of its node.
func (c *Nodes) see(n *Node, v engine.Event) {
	c.seeStored(n, v)
	c.seeOwner(n, v)
	c.tell(n, v)
}

func (c *Nodes) tell(n *Node, v any) {
	for _, o := range c.observers {
		if o.Event != nil {
			o.Event(n, v)
		}
	}
}

// down handles the end of a life. A lone node has a nil cluster.
func (c *Nodes) down(n *Node) {
	if c == nil {
		return
	}
	for _, o := range c.observers {
		if o.Down != nil {
			o.Down(n)
		}
	}
}

// Committed takes a change of the metastore.
func (c *Nodes) Committed(before, after *metastore.State) {
	c.state, c.changedAt = after, c.now()
	c.followTopics(before)
	c.followOwners()
	c.followMembers(before)
	for _, o := range c.observers {
		if o.Committed != nil {
			o.Committed(before, after)
		}
	}
}

// Pending describes the work that is left before each accepted message is acked, or returns "".
func (c *Nodes) Pending() string {
	var left []string
	for _, n := range c.all {
		if drained, why := n.Drained(); !drained && !n.destroyed && !n.retired {
			left = append(left, why)
		}
	}
	for _, topic := range c.state.TopicNames() {
		for i, a := range c.state.Assignments(topic) {
			if a.Target != "" {
				left = append(left, fmt.Sprintf("%s/%d moves from %s to %s", topic, i, a.Owner, a.Target))
			}
		}
	}
	if len(left) == 0 {
		return c.lost()
	}
	return strings.Join(left, "; ")
}

func (c *Nodes) withVolume(volume string) *Node {
	return c.all[slices.IndexFunc(c.all, func(n *Node) bool { return n.volume == volume })]
}

func (c *Nodes) now() env.Instant { return c.World.Now() }
