package metaraft

import (
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"

	"narad/internal/base"
	"narad/internal/metastore"
	"narad/internal/metastore/metastoretest"
)

// Kinds of client operation on one topic or user.
const (
	opCreate  = "create"
	opGrow    = "grow" // add a partition, or change the password
	opRead    = "read" // through the leader
	opReplace = "replace"
	opRemove  = "remove"
	opFinal   = "final" // the state of all replicas at the end
)

// input is an operation. number determines the incarnation or value, and next the incarnation of a
// replacement.
type input struct {
	kind         string
	user         bool
	name         string
	number, next int
}

// output is an operation's result.
type output struct {
	result string // "ok", "exists", "absent", "other" (incarnation) or "unknown"
	value  int    // partition count
	number int    // opFinal only: the incarnation, or -1 if absent
}

// register is the state of one name: a topic, or a user whose value is the password.
type register struct {
	there  bool
	number int
	value  int
}

// model is the sequential specification of one name. A change without a response may or may not
// have been applied.
var model = (&porcupine.NondeterministicModel{
	Init: func() []any { return []any{register{}} },
	Step: func(state, in, out any) []any {
		now, i, o := state.(register), in.(input), out.(output)
		after, result, value := now.step(i)
		if o.result == "unknown" {
			if result == "ok" {
				return []any{now, after}
			}
			return []any{now}
		}
		if i.kind == opFinal {
			if o.number == -1 && !now.there || now.there && now.number == o.number && now.value == o.value {
				return []any{now}
			}
			return nil
		}
		if o.result != result || result == "ok" && (i.kind == opGrow || i.kind == opRead) && !i.user && o.value != value {
			return nil
		}
		return []any{after}
	},
}).ToModel()

// step returns the state after an operation, and its expected response.
func (t register) step(i input) (after register, result string, value int) {
	switch {
	case i.kind == opCreate && t.there:
		return t, "exists", 0
	case i.kind == opCreate && i.user:
		return register{true, 0, i.number}, "ok", 0
	case i.kind == opCreate:
		return register{true, i.number, 3}, "ok", 0
	case !t.there:
		return t, "absent", 0
	case !i.user && t.number != i.number:
		return t, "other", 0
	}
	after = t
	switch i.kind {
	case opGrow:
		if after.value++; i.user {
			after.value = i.number
		}
	case opReplace:
		after.number = i.next
	case opRemove:
		after = register{}
	}
	return after, "ok", after.value
}

// clientHistory records what clients saw, by name. Times come from a counter, so one operation
// precedes another only if it returned before the other started.
type clientHistory struct {
	clock atomic.Int64
	mu    sync.Mutex // guards the fields below
	ops   map[string][]porcupine.Operation
	seen  map[string]int // count of each response
}

func newHistory() *clientHistory {
	return &clientHistory{ops: map[string][]porcupine.Operation{}, seen: map[string]int{}}
}

func (h *clientHistory) add(client int, i input, call int64, o output) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.seen[o.result]++
	if o.result == "none" { // rejected before it had any effect, so it carries no information
		return
	}
	ret := h.clock.Add(1)
	if o.result == "unknown" {
		ret = math.MaxInt64
	}
	key := fmt.Sprint(i.user, i.name)
	h.ops[key] = append(h.ops[key], porcupine.Operation{ClientId: client, Input: i, Call: call, Output: o, Return: ret})
}

// judge returns the worst verdict over all names. A checker timeout is not a pass.
func (h *clientHistory) judge() porcupine.CheckResult {
	worst := porcupine.Ok
	for _, ops := range h.ops {
		if r := porcupine.CheckOperationsTimeout(model, ops, time.Minute); r != porcupine.Ok && worst != porcupine.Illegal {
			worst = r
		}
	}
	return worst
}

// client issues random operations.
type client struct {
	id      int
	cluster *cluster
	history *clientHistory
	known   map[string]int // last known incarnation of each topic
	minted  *atomic.Int64
	nodes   []int // the nodes it talks to
	reads   bool  // issue only reads

	// Bugs to plant.
	staleReads   bool // read from any replica without confirming
	falseRefusal bool // report an in-doubt change as rejected
}

func (c *client) run(end time.Time) {
	last := c.anyNode()
	for time.Now().Before(end) {
		if rand.IntN(4) == 0 {
			last = c.anyNode()
		}
		s := c.cluster.store(last)
		if s == nil {
			last = c.anyNode()
			time.Sleep(100 * time.Millisecond)
			continue
		}
		i := c.choose()
		call := c.history.clock.Add(1)
		o := c.do(s, i)
		c.history.add(c.id, i, call, o)
		if o.result == "none" {
			last = c.anyNode()
		}
		time.Sleep(time.Duration(rand.IntN(800)) * time.Millisecond)
	}
}

func (c *client) anyNode() int { return c.nodes[rand.IntN(len(c.nodes))] }

func (c *client) choose() input {
	i := input{user: rand.IntN(3) == 0, name: fmt.Sprint("x", rand.IntN(3)), next: int(c.minted.Add(1))}
	i.kind = []string{opCreate, opCreate, opGrow, opGrow, opGrow, opRead, opRead, opReplace, opRemove}[rand.IntN(9)]
	i.number = c.known[i.name]
	if c.reads {
		i.user, i.kind = false, opRead
	}
	if i.user && (i.kind == opRead || i.kind == opReplace) {
		i.kind = opGrow
	}
	if i.kind == opCreate || i.user {
		i.number = int(c.minted.Add(1))
	}
	return i
}

func (c *client) do(s *Store, i input) output {
	id := func(n int) base.Incarnation { return metastoretest.Topic("", n).ID }
	var err error
	var after metastore.Topic
	hash := fmt.Append(nil, i.number)
	switch {
	case i.user && i.kind == opCreate:
		u := metastoretest.User(i.name)
		u.PasswordHash = hash
		err = s.CreateUser(u)
	case i.user && i.kind == opGrow:
		err = s.SetPassword(i.name, hash, 1)
	case i.user:
		err = s.DeleteUser(i.name)
	case i.kind == opCreate:
		err = s.Create(metastoretest.Topic(i.name, i.number))
	case i.kind == opGrow:
		after, err = s.Update(i.name, id(i.number), func(t *metastore.Topic) error { t.Partitions++; return nil })
	case i.kind == opRead:
		after, err = c.read(s, i.name, id(i.number))
	case i.kind == opReplace:
		next := metastoretest.Topic(i.name, i.next)
		if now, found := s.Get(i.name); found {
			next.Partitions = now.Partitions
		}
		err = s.Replace(id(i.number), next)
	case i.kind == opRemove:
		err = s.Delete(i.name, id(i.number))
	}
	o := c.result(err, int(after.Partitions))
	if o.result == "ok" && !i.user {
		if c.known[i.name] = i.number; i.kind == opReplace {
			c.known[i.name] = i.next
		}
	} else if now, found := s.Get(i.name); found { // learn the current incarnation
		fmt.Sscanf(string(now.ID), "%x", &i.number)
		c.known[i.name] = i.number
	}
	return o
}

func (c *client) read(s *Store, name string, id base.Incarnation) (metastore.Topic, error) {
	if !c.staleReads {
		return s.Update(name, id, func(*metastore.Topic) error { return nil })
	}
	now, found := s.Get(name)
	switch {
	case !found:
		return now, metastore.ErrNotFound
	case now.ID != id:
		return now, metastore.ErrOtherIncarnation
	}
	return now, nil
}

func (c *client) result(err error, value int) output {
	switch {
	case err == nil:
		return output{result: "ok", value: value}
	case errors.Is(err, metastore.ErrOtherIncarnation):
		return output{result: "other"}
	case errors.Is(err, metastore.ErrNotFound), errors.Is(err, metastore.ErrUserNotFound):
		return output{result: "absent"}
	case errors.Is(err, metastore.ErrExists), errors.Is(err, metastore.ErrUserExists):
		return output{result: "exists"}
	case errors.Is(err, metastore.ErrNoLeader), errors.Is(err, metastore.ErrClosed), errors.Is(err, metastore.ErrInvalid):
		// ErrInvalid means that a replacement used a stale partition count.
		return output{result: "none"}
	case errors.Is(err, metastore.ErrUncertain) && c.falseRefusal:
		return output{result: "none"}
	case errors.Is(err, metastore.ErrUncertain):
		return output{result: "unknown"}
	}
	panic(err)
}

// TestModel checks the model against histories with known verdicts.
func TestModel(t *testing.T) {
	legal := func(lines ...string) bool {
		h := newHistory()
		for _, line := range lines {
			f := strings.Fields(line)
			i := input{kind: f[0], name: "x"}
			o := output{result: f[2]}
			fmt.Sscan(f[1], &i.number)
			if len(f) > 3 {
				fmt.Sscan(f[3], &o.value)
			}
			if i.kind == opFinal {
				o.number, i.number = i.number, 0
			}
			h.add(0, i, h.clock.Add(1), o)
		}
		return h.judge() == porcupine.Ok
	}
	require.True(t, legal("create 1 ok", "grow 1 ok 4", "read 1 ok 4", "create 2 exists", "remove 1 ok", "grow 1 absent", "create 2 ok", "grow 1 other", "final 2 ok 3"))
	require.True(t, legal("create 1 unknown", "read 1 absent", "create 2 exists", "final 1 ok 3"))
	require.True(t, legal("create 1 ok", "remove 1 unknown", "read 1 ok 3", "final -1 ok"))
	require.False(t, legal("create 1 ok", "read 1 absent"))
	require.False(t, legal("create 1 ok", "grow 1 ok 4", "read 1 ok 3"))
	require.False(t, legal("create 1 ok", "grow 1 ok 4", "grow 1 ok 4"))
	require.False(t, legal("create 1 ok", "final -1 ok"))
	require.False(t, legal("create 1 unknown", "create 2 ok", "remove 2 ok", "final 2 ok 3"))
	require.False(t, legal("create 1 ok", "create 2 ok"))
}

// finish adds the final state to the history.
func (h *clientHistory) finish(s *Store) {
	for n := range 3 {
		name := fmt.Sprint("x", n)
		o := output{result: opFinal, number: -1}
		if t, found := s.Get(name); found {
			fmt.Sscanf(string(t.ID), "%x", &o.number)
			o.value = int(t.Partitions)
		}
		h.add(99, input{kind: opFinal, name: name}, h.clock.Add(1), o)
		o = output{result: opFinal, number: -1}
		if u, found := s.User(name); found {
			o.number = 0
			fmt.Sscan(string(u.PasswordHash), &o.value)
		}
		h.add(99, input{kind: opFinal, user: true, name: name}, h.clock.Add(1), o)
	}
}
