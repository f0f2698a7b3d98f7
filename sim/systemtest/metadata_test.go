//go:build integration

package systemtest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/anishathalye/porcupine"

	"narad/client"
	"narad/cluster/node"
	"narad/internal/metastore"
)

// Clients race to change one topic and one user per key. Their history must be linearizable, with
// each change authorized by the state that it is applied to. Reads, 401 and 403 are left out,
// because they may come from a stale replica.

type verb string

const (
	createTopic verb = "create topic"
	deleteTopic verb = "delete topic"
	purgeTopic  verb = "purge topic"
	setLimit    verb = "set limit"
	setSchema   verb = "set schema" // compare-and-set on the version
	createUser  verb = "create user"
	deleteUser  verb = "delete user"
	grant       verb = "grant"
	revoke      verb = "revoke"
)

// change is a request and its result.
type change struct {
	key       string
	verb      verb
	asUser    bool // not as root
	value     int  // the new limit, or the schema's base version
	node      string
	status    int // 200 for any success; 0 if the outcome is unknown
	limit     int // in the response to setSchema or purgeTopic
	call, ret time.Duration
}

// tenant is the state of one key.
type tenant struct {
	user, granted, topic, owned bool
	limit, version              int
	lives                       int // incarnations of the topic so far, counting to 2
}

// apply returns the status of a change and the state after it.
func (t tenant) apply(c change) (int, tenant) {
	switch onUser := slices.Contains([]verb{deleteUser, grant, revoke}, c.verb); {
	case c.asUser && (!t.user || c.verb == createTopic && !t.granted):
		return http.StatusForbidden, t
	case c.verb == createUser && t.user, c.verb == createTopic && t.topic:
		return http.StatusConflict, t
	case c.verb == createUser:
		t.user, t.granted = true, true
	case c.verb == createTopic:
		t.topic, t.owned, t.limit, t.version = true, c.asUser, c.value, 0
		t.lives = min(t.lives+1, 2)
	case onUser && !t.user, !onUser && !t.topic:
		return http.StatusNotFound, t
	case c.verb == deleteUser:
		t.user, t.granted, t.owned = false, false, false
	case onUser:
		t.granted = c.verb == grant
	case c.verb == purgeTopic && (!c.asUser || t.owned || t.granted):
		t.lives = min(t.lives+1, 2)
	case c.asUser && !t.owned:
		return http.StatusForbidden, t
	case c.verb == deleteTopic:
		t.topic, t.owned, t.limit, t.version = false, false, 0, 0
	case c.verb == setLimit:
		t.limit = c.value
	case c.value != t.version:
		return http.StatusConflict, t
	default:
		t.version++
	}
	return http.StatusOK, t
}

var tenantModel = (&porcupine.NondeterministicModel{
	Init: func() []any { return []any{tenant{}} },
	Step: func(state, input, _ any) []any {
		c := input.(change)
		switch status, next := state.(tenant).apply(c); {
		case c.status == 0:
			return []any{state, next}
		case c.status == http.StatusConflict && c.verb != createUser && state.(tenant).lives > 1 && state.(tenant).topic:
			return []any{state} // the request is tied to an earlier incarnation of the topic
		case c.status == status && (c.limit == 0 || c.limit == next.limit):
			return []any{next}
		}
		return nil
	},
	Equal:             func(a, b any) bool { return a == b },
	DescribeOperation: func(input, _ any) string { return fmt.Sprintf("%+v", input) },
}).ToModel()

// keyLifetime keeps histories short, because each unknown outcome doubles the search.
const keyLifetime = 20 * time.Second

// beat aligns the clients' requests, so that they race.
const beat = 600 * time.Millisecond

func (r *run) startMetadata(clients *sync.WaitGroup) {
	var verbs []verb
	if r.plan.has("metadata") || r.plan.has("users") {
		verbs = []verb{createTopic, createTopic, deleteTopic, purgeTopic, setLimit}
	}
	if r.plan.has("schemas") {
		verbs = append(verbs, setSchema, setSchema)
	}
	if r.plan.has("users") {
		verbs = append(verbs, createUser, createUser, deleteUser, grant, revoke)
	}
	for i := range min(4, len(verbs)) {
		clients.Go(func() {
			for rng := r.rng(uint64(10 + i)); r.loading.Load(); {
				time.Sleep(beat - r.now()%beat + time.Duration(rng.IntN(20))*time.Millisecond)
				r.changeMetadata(verbs[rng.IntN(len(verbs))], rng)
			}
		})
	}
}

func (r *run) changeMetadata(v verb, rng *rand.Rand) {
	p := r.any()
	c := change{
		key: fmt.Sprintf("key-%d-%d", r.era.Load(), r.now()/keyLifetime), verb: v, node: p.name,
		value: 1 + rng.IntN(1000), call: r.now(),
	}
	api, ctx := p.client, context.Background()
	onTopic := slices.Contains([]verb{createTopic, deleteTopic, purgeTopic, setLimit, setSchema}, v)
	if r.plan.has("users") && onTopic && rng.IntN(4) > 0 {
		c.asUser, api = true, r.clientOf(p, c.key, "password")
	}
	// A change cannot take effect before its body has been sent.
	bodySent := make(chan time.Duration, 1)
	if pause := time.Duration(rng.IntN(3000)) * time.Millisecond; r.plan.has("slow-bodies") && rng.IntN(2) == 0 {
		ctx = context.WithValue(ctx, slowBody{}, func() {
			time.Sleep(pause)
			select {
			case bodySent <- r.now():
			default:
			}
		})
	}
	err := c.send(ctx, api, rng)
	if c.ret = r.now(); len(bodySent) > 0 && err == nil {
		c.call = <-bodySent
	}
	switch e, _ := errors.AsType[*client.Error](err); {
	case err == nil:
		c.status = http.StatusOK
	case e == nil:
		r.violation("%+v: %v", c, err)
	case e.Status == http.StatusNotFound, e.Status == http.StatusConflict:
		c.status = e.Status
	case e.Status == http.StatusBadRequest && mentions(err, "read request body") &&
		r.waive("body timed out", r.cause(p.name, c.call, []string{"freeze"})):
		return
	case e.Status == http.StatusBadRequest:
		r.violation("%+v: %v", c, err)
	case e.Unsent, e.Status/100 == 4, e.Status == http.StatusServiceUnavailable && !mentions(e, "may still be applied"):
		return // the history must be valid without it
	default:
		c.ret = forever
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.changes = append(r.changes, c)
}

func (c *change) send(ctx context.Context, api *client.Client, rng *rand.Rand) (err error) {
	grants := []client.Grant{{Action: "create", Patterns: []string{c.key}}, {Action: "purge", Patterns: []string{c.key}}}
	switch c.verb {
	case createTopic:
		_, err = api.CreateTopic(ctx, client.TopicSpec{Name: c.key, MaxInFlight: c.value})
	case deleteTopic:
		err = api.DeleteTopic(ctx, c.key)
	case purgeTopic:
		var t client.Topic
		t, err = api.PurgeTopic(ctx, c.key, client.PurgeOptions{})
		c.limit = t.MaxInFlight
	case setLimit:
		_, err = api.PatchTopic(ctx, c.key, client.TopicPatch{MaxInFlight: &c.value})
	case setSchema:
		// Each schema is new, and accepts more than its predecessor.
		c.value = rng.IntN(2)
		schema := fmt.Appendf(nil, `{"title":"%d","type":"string","maxLength":%d}`, rng.Int64(), 10+c.value)
		var t client.Topic
		t, err = api.PatchTopic(ctx, c.key, client.TopicPatch{Schema: json.RawMessage(schema), SchemaBaseVersion: &c.value})
		c.limit = t.MaxInFlight
	case createUser:
		_, err = api.CreateUser(ctx, c.key, "password", grants)
	case deleteUser:
		err = api.DeleteUser(ctx, c.key)
	case grant:
		_, err = api.SetGrants(ctx, c.key, grants)
	case revoke:
		_, err = api.SetGrants(ctx, c.key, []client.Grant{})
	}
	return err
}

// badLimit is the valid part of each invalid change. No topic may ever have it.
const badLimit = 4242

// changeBadly sends topic changes that must be rejected as a whole.
func (r *run) changeBadly(int, func()) {
	deadLetter := func(target string) client.TopicPatch {
		return client.TopicPatch{MaxDeliveries: new(3), DeadLetterTopic: &target}
	}
	patches := []client.TopicPatch{
		{Partitions: new(1), Tracked: true},
		{Partitions: new(1)},
		{Schema: json.RawMessage("7")},
		{VisibilityMs: new(int64(1234))}, // the topic is not tracked
		{BackoffMs: make([]int64, metastore.MaxBackoffDelays+1)},
		{BackoffMs: []int64{-1}},
		{DedupWindowMs: new(int64(metastore.MaxDedupWindowMs + 1))},
		{DedupRecords: new(metastore.MaxDedupRecords + 1)},
		{MaxDeliveries: new(metastore.MaxMaxDeliveries + 1), DeadLetterTopic: new(emptyTopic)},
		{MaxDeliveries: new(3)},
		deadLetter(probeTopic), deadLetter("not a name"), deadLetter("absent"),
		deadLetter("replica"), // a child, if it exists
	}
	for _, patch := range shuffled(patches)[:3] {
		patch.MaxInFlight = new(badLimit)
		_, err := r.any().client.PatchTopic(context.Background(), probeTopic, patch)
		if err == nil {
			r.violation("an invalid change was accepted: %s", must(json.Marshal(patch)))
		}
	}
}

// checkNoBadChange checks that no part of an invalid change has been applied.
func (r *run) checkNoBadChange(s *metastore.State) {
	if t, _ := s.Topic(probeTopic); t.MaxInFlight == badLimit || t.Tracked {
		r.violation("in version %d, an invalid change has been applied: %+v", s.Sequence(), t)
	}
}

// emptyTopic never has a message.
const emptyTopic = "empty"

// revokeDuringPoll takes a user's grant, password or account away, and checks that the user's long
// poll ends soon after its node has learned of that.
func (r *run) revokeDuringPoll(i int) {
	ctx, name, p := context.Background(), fmt.Sprint("reader-", i), r.any()
	grants := []client.Grant{{Action: "consume", Patterns: []string{emptyTopic}}}
	if _, err := p.client.CreateUser(ctx, name, "password", grants); err != nil {
		return
	}
	created, _ := p.broker.Load().State().User(name)
	var clients sync.WaitGroup
	defer clients.Wait()
	var ended atomic.Bool
	clients.Go(func() {
		r.clientOf(p, name, "password").Consume(ctx, emptyTopic, client.ConsumeOptions{Wait: revokedPollWait})
		ended.Store(true)
	})
	clients.Go(func() {
		switch time.Sleep(rand.N(time.Second)); i % 3 {
		case 0:
			r.any().client.SetGrants(ctx, name, []client.Grant{})
		case 1:
			r.any().client.SetPassword(ctx, name, "another password", "")
		default:
			r.any().client.DeleteUser(ctx, name)
		}
	})
	r.checkPollEnds(p, name, &ended, func() bool {
		u, _ := p.broker.Load().State().User(name)
		newPassword := created.Name != "" && !bytes.Equal(u.PasswordHash, created.PasswordHash)
		return len(u.Grants) == 0 || newPassword
	})
}

const revokedPollWait = 10 * time.Second

// checkPollEnds waits for a user's long poll at p to end, which it must soon after isRevoked holds.
func (r *run) checkPollEnds(p *process, name string, ended *atomic.Bool, isRevoked func() bool) {
	const limit = 4 * time.Second
	for began, revoked := r.now(), (streak{}); !ended.Load(); time.Sleep(500 * time.Millisecond) {
		if revoked.exceeds(limit, r.now(), isRevoked()) &&
			!r.waive("poll outlived its grant", r.cause(p.name, began, []string{"power-loss", "hung-disk", "freeze"})) {
			r.violation("the long poll of %s at %s has outlived its grant by %v", name, p.name, limit)
		}
	}
}

// checkIsolated checks that a node cannot confirm its metadata while it is cut off, unless it is the
// only voter. Clients would see a stale read only if a new leader were elected before the old one
// steps down, which takes a paused process, and a bubble cannot pause goroutines.
func (r *run) checkIsolated(m *machine, healed time.Duration) {
	needsPeer := func(n *node.Node) bool {
		return slices.ContainsFunc(n.Store().Servers(), func(s metastore.Server) bool {
			return s.Voter && s.Node != m.name
		})
	}
	for ; r.now() < healed; time.Sleep(time.Second) {
		p := m.process.Load()
		if p == nil || !p.serving.Load() || p.ending.Load() {
			continue
		}
		n := p.broker.Load()
		if needsPeer(n) && n.Store().Confirm() == nil && needsPeer(n) && r.now() < healed {
			r.violation("%s has confirmed version %d without a quorum", m.name, n.Store().Version())
		}
	}
}

// checkOwners checks that whoever creates a topic has the right to in the state just before.
// Clients cannot see that order if the revocation overlaps the request.
func (r *run) checkOwners(before, after *metastore.State) {
	if after.Sequence() != before.Sequence()+1 {
		return
	}
	for _, name := range after.TopicNames() {
		t, _ := after.Topic(name)
		_, existed := before.Topic(name)
		restored := t.BackupMs != 0 // by an administrator, for its former owner
		if u, _ := before.User(name); !existed && !restored && t.Owner == name && len(u.Grants) == 0 {
			r.violation("version %d creates the topic %s for a user without the right to", after.Sequence(), name)
		}
	}
}

// evolveParent adds schema versions to a topic that has a child. Any step may fail.
func (r *run) evolveParent(i int, pause func()) {
	ctx, name := context.Background(), fmt.Sprint("evolving-", i)
	r.any().client.CreateTopic(ctx, client.TopicSpec{Name: name})
	r.any().client.CreateTopic(ctx, client.TopicSpec{Name: name + "-child"})
	r.any().client.Attach(ctx, name, name+"-child", 0)
	for version := range 2 {
		schema := fmt.Appendf(nil, `{"type":"string","maxLength":%d}`, 10+version)
		r.any().client.PatchTopic(ctx, name, client.TopicPatch{Schema: json.RawMessage(schema)})
		pause()
	}
}

// checkInheritance checks that each local child has as many schema versions as its parent.
func (r *run) checkInheritance(s *metastore.State) {
	for t, children := range s.AllTopics() {
		for _, l := range children {
			want, _ := s.LatestSchema(t.Name)
			got, _ := s.LatestSchema(l.Child)
			if l.Remote == nil && got.Version != want.Version {
				r.violation("in version %d, %s lacks the schema of its parent", s.Sequence(), l.Child)
			}
		}
	}
}

func (r *run) checkMetadata() {
	byKey := map[string][]porcupine.Operation{}
	for _, c := range r.changes {
		byKey[c.key] = append(byKey[c.key], porcupine.Operation{Input: c, Call: int64(c.call), Return: int64(c.ret)})
	}
	for key, ops := range byKey {
		if verdict, info := porcupine.CheckOperationsVerbose(tenantModel, ops, 0); verdict != porcupine.Ok {
			r.violation("the changes to %s are not linearizable, or one was applied without the right to", key)
			r.save(key+".html", func(w io.Writer) { check(porcupine.Visualize(tenantModel, info, w)) })
		}
	}
	r.await("the replicas to agree", time.Minute, func() error {
		var first []byte
		for _, p := range r.latest() {
			records := must(json.Marshal(must(p.broker.Load().State().Records())))
			if first == nil {
				first = records
			} else if !slices.Equal(first, records) {
				return fmt.Errorf("the metadata of %s differs from the first node's", p.name)
			}
		}
		return nil
	})
}
