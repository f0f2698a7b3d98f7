//go:build integration

package systemtest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"narad/client"
	"narad/cluster"
	"narad/internal/metastore"
	"narad/sim/traffic"
)

// probeTopic receives the monitor's produces. Nobody consumes it.
const probeTopic = "probe"

// member is a node in GET /v1/cluster/members.
type member struct {
	ID, Status              string
	Draining, Voter, Leader bool
	Owned                   int                     `json:"owned_partitions"`
	Outbound                int                     `json:"outbound_moves"`
	Blocked                 []struct{ Code string } `json:"decommission_blocked"`
	Stuck                   []move                  `json:"stuck_moves"`
	Report                  *report                 `json:"node_status"`
	gone                    bool                    // it is not in the list
}

type report struct {
	Backlog     int `json:"dispatch_backlog"`
	Faulty      bool
	Degraded    []string
	BrokenLinks []struct{ Peer string } `json:"broken_links"`
	Moves       []move
}

// move is a move in any of the responses; each fills in some of the fields.
type move struct {
	Topic, From, To string
	Partition       int32
	Copied          int64 `json:"copied_bytes"`
	Failures        int
}

// admin calls a route below /v1/cluster.
func (p *process) admin(method, route string, into any) error {
	path, query, _ := strings.Cut(route, "?")
	return p.client.Call(context.Background(), method, "/v1/cluster/"+path, must(url.ParseQuery(query)), nil, into)
}

func (p *process) members() ([]member, error) {
	var body struct{ Members []member }
	err := p.admin("GET", "members?detail=true", &body)
	return body.Members, err
}

// member describes a node. Only a ready node's word counts, because a stale list may lack it.
func (p *process) member(name string) (member, error) {
	if err := p.ready(); err != nil {
		return member{}, err
	}
	all, err := p.members()
	if i := slices.IndexFunc(all, func(m member) bool { return m.ID == name }); i >= 0 {
		return all[i], nil
	}
	return member{gone: err == nil}, err
}

func (p *process) moves() ([]move, error) {
	var body struct{ Moves []move }
	err := p.admin("GET", "moves?detail=true", &body)
	return body.Moves, err
}

// healthy returns nil if every node is ready.
func (r *run) healthy() error {
	for _, p := range r.latest() {
		if err := p.ready(); err != nil {
			return fmt.Errorf("%s: %w", p.name, err)
		}
	}
	return nil
}

// settled returns nil if every node is a ready voter, and no message or partition is under way.
func (r *run) settled() error {
	if err := r.healthy(); err != nil {
		return err
	}
	all, err := r.any().members()
	if err == nil && len(all) != len(r.members()) {
		return fmt.Errorf("the members are %+v", all)
	}
	for _, m := range all {
		if !m.Voter || m.Draining || m.Report == nil || m.Report.Backlog > 0 || r.isDegraded(m) {
			return fmt.Errorf("member %+v reports %+v", m, m.Report)
		}
	}
	moves, err2 := r.any().moves()
	if len(moves) > 0 {
		return fmt.Errorf("moves: %+v", moves)
	}
	return errors.Join(err, err2)
}

// isDegraded ignores messages that are parked for a topic that a recovery has lost. They stay until
// the operator removes them (docs/operations/troubleshooting.md).
func (r *run) isDegraded(m member) bool {
	all := r.latest()
	i := slices.IndexFunc(all, func(p *process) bool { return p.name == m.ID })
	if i < 0 || r.era.Load() == 0 || !slices.Equal(m.Report.Degraded, []string{"messages_parked"}) {
		return len(m.Report.Degraded) > 0
	}
	n := all[i].broker.Load()
	for _, log := range n.Engine.SpillLogs() {
		if t, _ := n.State().Topic(log.Topic); t.ID == log.Incarnation {
			return true
		}
	}
	return !r.waive("messages stay parked", "recover")
}

// monitor watches every process while the clients run, as a load balancer and an operator would.
func (r *run) monitor() {
	var watchers sync.WaitGroup
	defer watchers.Wait()
	watched := map[*process]bool{}
	for ; r.loading.Load(); time.Sleep(time.Second) {
		for _, p := range r.latest() {
			if !watched[p] && p.serving.Load() {
				watched[p] = true
				watchers.Go(func() { r.watchHealth(p) })
				watchers.Go(func() { r.watchStatus(p) })
			}
		}
	}
}

// streak measures how long a condition has held without interruption.
type streak struct {
	since time.Duration
	holds bool
}

// exceeds takes a sample and reports whether the condition has held for longer than limit, after
// which the streak starts again.
func (s *streak) exceeds(limit, now time.Duration, holds bool) bool {
	if !holds || !s.holds {
		s.since = now
	}
	long := now-s.since > limit
	s.holds = holds && !long
	return long
}

const (
	// electionTime covers the detection of a stalled leader, a few split votes and a heartbeat.
	electionTime = 15 * time.Second
	// rejoinTime covers the metastore's longest restart backoff, and Raft's for a silent follower.
	rejoinTime = 15 * time.Second
	stallTime  = 7 * time.Second // storage.stall_timeout_ms, and the polls that follow it
	// silenceTime is how long a silent process keeps its volume.
	silenceTime = 30 * time.Second
)

// watchHealth checks a node's readiness against the faults.
func (r *run) watchHealth(p *process) {
	var unready, stalled, full, shunned streak
	for ; r.loading.Load() && !p.ending.Load(); time.Sleep(time.Second) {
		hanging := p.hangs.Load() > 0
		err := p.ready()
		now := r.now()
		if unready.exceeds(electionTime, now, err != nil && r.shouldBeReady(p)) {
			r.violation("%s has been unready for %v, though only a minority is faulty: %v", p.name, electionTime, err)
		}
		if stalled.exceeds(stallTime, now, hanging && (err == nil || p.leads())) {
			r.violation("the disk of %s has hung for %v, and it is ready or the leader", p.name, stallTime)
		}
		if full.exceeds(2*time.Second, now, r.isFull(p.machine) && !p.hung.Load() && p.probe() == nil) {
			r.violation("%s accepts produces below its free-space floor", p.name)
		}
		allFull := !slices.ContainsFunc(r.members(), func(m *machine) bool { return !r.isFull(m) })
		if shunned.exceeds(5*time.Second, now, allFull && mentions(err, "nearly full")) {
			r.violation("%s is unready for lack of space, though no peer has any", p.name)
		}
	}
}

func (p *process) probe() error {
	return p.client.Produce(context.Background(), client.Outgoing{Topic: probeTopic, Payload: []byte("probe")})
}

func (r *run) isFull(m *machine) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return m.capacity-m.volume.disk.Used() < floor
}

// shouldBeReady reports whether a node and a majority of the voters have had no recent fault.
func (r *run) shouldBeReady(p *process) bool {
	faulty := map[string]bool{}
	for _, f := range r.during(r.now()-rejoinTime, r.now()) {
		faulty[f.Node] = true
	}
	// A peer that missed a node's change of address cannot tell it from a copy, and waits for the
	// silent process at the old address (V7).
	for _, cut := range r.during(r.now()-rejoinTime-silenceTime, r.now()) {
		for _, moved := range r.during(cut.From, cut.To) {
			if cut.Cause == "isolate" && moved.Cause == "new-address" && cut.Node != moved.Node {
				faulty[moved.Node] = true
			}
		}
	}
	lead := 1
	if n := p.broker.Load(); !n.SingleNode() {
		lead = 0
		for _, s := range n.Store().Servers() {
			if s.Voter && faulty[s.Node] {
				lead--
			} else if s.Voter {
				lead++
			}
		}
	}
	return !faulty[p.name] && lead > 0
}

// silentFor is how long a move or a decommission may neither progress nor give a reason: the 20 s
// after which a move is stuck, and the polls around it.
const silentFor = 26 * time.Second

// A move that has failed stuckAfter times in a row must be reported within failingFor, which covers
// the 8 s that the leader allows after the source's return.
const (
	stuckAfter = 7
	failingFor = 11 * time.Second
)

// watchStatus checks what a node tells an operator.
func (r *run) watchStatus(p *process) {
	var silent streak
	var progress string
	var term uint64
	var moves map[metastore.PartitionEpoch]moveWatch
	for i := 0; r.loading.Load() && !p.ending.Load(); i++ {
		time.Sleep(2 * time.Second)
		if pages := []string{"/metrics", "/status", "/healthz", "/v1/topics", "/v1/topics/torture-0"}; i%10 == 3 {
			p.get(shuffled(pages)[0]) // the transport checks the status
		}
		if !p.leads() {
			continue
		}
		if _, now := p.broker.Load().Store().Leader(); now != term { // a new leader starts afresh
			term, silent, moves = now, streak{}, nil
		}
		asked := r.now()
		all, _ := p.members()
		was, waiting, explained := progress, false, false
		progress = ""
		for _, m := range all {
			waiting = waiting || m.Draining || m.Outbound > 0
			explained = explained || len(m.Blocked)+len(m.Stuck) > 0 || m.Status == "dead"
			progress += fmt.Sprint(m.Owned)
			if m.Report != nil {
				for _, move := range m.Report.Moves {
					progress += fmt.Sprint(move.Copied)
				}
				r.checkLinks(m, all, asked)
			}
		}
		if silent.exceeds(silentFor, r.now(), waiting && !explained && progress == was) {
			r.violation("a move or decommission has made no progress for %v and gives no reason: %+v", silentFor, all)
		}
		moves = r.checkMoves(p, all, moves)
	}
}

// moveWatch follows one move from poll to poll.
type moveWatch struct {
	copied          int64
	silent, failing streak
}

// checkMoves checks that the leader reports each move that is stuck although its source is healthy,
// whatever the other moves are doing. It takes and returns what it knows about the moves.
func (r *run) checkMoves(
	leader *process, all []member, before map[metastore.PartitionEpoch]moveWatch,
) map[metastore.PartitionEpoch]moveWatch {
	members, after := map[string]member{}, map[metastore.PartitionEpoch]moveWatch{}
	for _, m := range all {
		members[m.ID] = m
	}
	for _, m := range leader.broker.Load().Moves() {
		isThis := func(o move) bool { return o.Topic == m.Topic && o.Partition == m.Partition }
		source, w := members[m.From.ID], before[m.PartitionEpoch]
		now := move{Copied: w.copied}
		if target := members[m.To.ID].Report; target != nil {
			if i := slices.IndexFunc(target.Moves, isThis); i >= 0 {
				now = target.Moves[i]
			}
		}
		unexplained := source.Report != nil && !source.Report.Faulty && now.Copied == w.copied &&
			m.Blocked() == "" && !slices.ContainsFunc(source.Stuck, isThis)
		silent := w.silent.exceeds(silentFor, r.now(), unexplained)
		if w.failing.exceeds(failingFor, r.now(), unexplained && now.Failures >= stuckAfter) || silent {
			r.violation("the move of %s/%d from %s to %s is stuck after %d failures, but not reported",
				m.Topic, m.Partition, m.From.ID, m.To.ID, now.Failures)
		}
		w.copied = now.Copied
		after[m.PartitionEpoch] = w
	}
	return after
}

const (
	maxMoves = 8 // docs/reference/moves.md
	// A move is stuck after 20 s without progress. The margin is for a replica that saw it late.
	mayBeStuckAfter = 15 * time.Second
)

// checkMoveCount checks that the planner starts a move only if a slot is free. A move gives up its
// slot only if it is stuck while its source is down.
func (r *run) checkMoveCount(moves []cluster.Move) {
	started, old := r.noteMoves(moves)
	excess := len(moves) - maxMoves
	if !started {
		return
	}
	for _, m := range old {
		if excess > 0 && r.waive("too many moves", r.cause(m.From.ID, r.now()-time.Minute, outages)) {
			excess--
		}
	}
	if excess > 0 {
		r.violation("%d partitions are moving at once, %d more than there are slots", len(moves), excess)
	}
}

// noteMoves reports whether no replica has shown one of the moves before, and returns those that
// may be stuck by now.
func (r *run) noteMoves(moves []cluster.Move) (started bool, old []cluster.Move) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, m := range moves {
		from, known := r.stuckFrom[m.PartitionEpoch]
		if !known {
			started, from = true, r.now()+mayBeStuckAfter
		}
		if m.From.Dead {
			from = 0
		}
		if r.stuckFrom[m.PartitionEpoch] = from; from <= r.now() {
			old = append(old, m)
		}
	}
	return started, old
}

// checkLinks checks that a member reports each link that was cut throughout the request.
func (r *run) checkLinks(m member, all []member, asked time.Duration) {
	faults := r.during(asked-rejoinTime, r.now())
	for _, f := range faults {
		cut := f.Node == m.ID && f.peer != "" && f.From < asked && f.To > r.now()
		alive := slices.ContainsFunc(all, func(o member) bool { return o.ID == f.peer && o.Status == "alive" })
		// Under another fault the member may not get the question, or have a stale member list.
		other := slices.ContainsFunc(faults, func(g fault) bool {
			return g.Node != "" && (g.Cause != f.Cause || g.From != f.From)
		})
		if cut && alive && !other && m.Report != nil && len(m.Report.BrokenLinks) == 0 {
			r.violation("%s does not report that it cannot reach %s", m.ID, f.peer)
		}
	}
}

// get returns a page, or nil.
func (p *process) get(path string) []byte {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	req := must(http.NewRequestWithContext(ctx, "GET", p.url+path, nil))
	req.SetBasicAuth("admin", rootPassword)
	resp, err := p.http.Do(req)
	if err != nil {
		return nil
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	return body
}

// transport carries all requests to one process, and records the responses.
type transport struct {
	*http.Transport
	r *run
	p *process
}

// failure is a response that needs a cause.
type failure struct {
	node, request, text string
	status              int // 0 if there was no response
	call, ret           time.Duration
}

// slowBody is a context key. Its value runs between a request's headers and its body.
type slowBody struct{}

type pausingReader struct {
	io.ReadCloser
	pause func()
}

func (r pausingReader) Read(b []byte) (int, error) {
	r.pause()
	return r.ReadCloser.Read(b)
}

func (r *run) newTransport(p *process) transport {
	from := &host{ip: "10.0.1.1"}
	return transport{&http.Transport{
		MaxIdleConnsPerHost: 16, IdleConnTimeout: 30 * time.Second, DisableCompression: true,
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			c, err := r.net.dial(ctx, from, addr)
			if err == nil && c.(*conn).peer.host != p.host { // a successor has the address
				c.Close()
				return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
			}
			return c, err
		},
	}, r, p}
}

func (t transport) RoundTrip(req *http.Request) (*http.Response, error) {
	if pause, ok := req.Context().Value(slowBody{}).(func()); ok && req.ContentLength > 0 {
		req = req.Clone(req.Context())
		req.Body, req.GetBody = pausingReader{req.Body, sync.OnceFunc(pause)}, nil
	}
	f := failure{node: t.p.name, request: req.Method + " " + req.URL.Path, call: t.r.now()}
	resp, err := t.Transport.RoundTrip(req)
	if f.text = fmt.Sprint(err); err == nil {
		f.status = resp.StatusCode
	}
	if f.request == mixedProduce {
		return t.recordMixed(f, req, resp, err)
	}
	if strings.HasSuffix(f.request, "/produce") && f.status == http.StatusAccepted {
		t.p.accepted.Add(1)
	} else if strings.HasSuffix(f.request, "/produce") && err != nil {
		t.p.unanswered.Add(1)
	}
	produces := strings.Contains(f.request, "/torture-") && strings.Contains(f.request, "/produce")
	// The callers of a burst check their own results. Some send invalid messages or give up early.
	gaveUp := req.Context().Err() != nil && t.r.now()-f.call < time.Second
	invalid := f.status == http.StatusBadRequest || f.status == http.StatusConflict
	// A node asks the leader before it refuses a delay in a plain topic, so that may fail too.
	invalid = invalid || (f.status == http.StatusServiceUnavailable && hasOnlyInvalidDelay(req))
	provoked := t.r.plan.has("bursts") && (invalid || gaveUp)
	provoked = provoked || (f.status == http.StatusBadRequest && traffic.MustBeRefused(req.Context()))
	produceFailed := produces && f.status != http.StatusAccepted && !provoked
	if strings.HasPrefix(req.Header.Get("X-Amz-Target"), "AmazonSQS.SendMessage") {
		f.request += "produce" // the same rules apply
		produceFailed = f.status != http.StatusOK
	}
	if f.status == http.StatusInternalServerError || produceFailed {
		if err == nil {
			body, _ := io.ReadAll(resp.Body)
			resp.Body.Close()
			f.text, resp.Body = string(body), io.NopCloser(bytes.NewReader(body))
		}
		t.r.mu.Lock()
		defer t.r.mu.Unlock()
		f.ret = t.r.now()
		t.r.failures = append(t.r.failures, f)
	}
	return resp, err
}

const mixedProduce = "POST /v1/produce"

// recordMixed records the failure of a mixed batch, or those of its messages. The client repeats a
// message that gets a 4xx at its topic's own route, where it is checked.
func (t transport) recordMixed(
	f failure, req *http.Request, resp *http.Response, err error,
) (*http.Response, error) {
	var batch struct{ Results []struct{ Status int } }
	if err == nil {
		var body []byte
		body, err = io.ReadAll(resp.Body)
		resp.Body.Close()
		if err != nil {
			return nil, err
		}
		f.text, resp.Body = string(body), io.NopCloser(bytes.NewReader(body))
		_ = json.Unmarshal(body, &batch) // an error response has no results
	}
	t.r.mu.Lock()
	defer t.r.mu.Unlock()
	f.ret = t.r.now()
	gaveUp := t.r.plan.has("bursts") && req.Context().Err() != nil && f.ret-f.call < time.Second
	isProbe := req.ContentLength == 0
	if f.status != http.StatusOK && !gaveUp && !isProbe {
		t.r.failures = append(t.r.failures, f)
	}
	for _, result := range batch.Results {
		if f.status = result.Status; f.status >= http.StatusInternalServerError {
			t.r.failures = append(t.r.failures, f)
		}
	}
	return resp, err
}

// hasOnlyInvalidDelay reports whether req produces one message, with [traffic.InvalidDelay].
func hasOnlyInvalidDelay(req *http.Request) bool {
	if !strings.HasSuffix(req.URL.Path, "/produce/batch") || req.GetBody == nil {
		return req.URL.Query().Get("delay") == traffic.InvalidDelay.String()
	}
	var batch struct {
		Messages []struct {
			DelayMs int64 `json:"delay_ms"`
		}
	}
	body := must(req.GetBody())
	defer body.Close()
	return json.NewDecoder(body).Decode(&batch) == nil && len(batch.Messages) == 1 &&
		batch.Messages[0].DelayMs == traffic.InvalidDelay.Milliseconds()
}

// checkFailures checks that a 500 is due to a failing disk, and that a produce fails only because
// of its own node (INV-31).
func (r *run) checkFailures() {
	for _, f := range r.failures {
		node, causes := f.node, []string{
			"crash", "power-loss", "stop", "stop with full-disk", "stop with disk-errors", "hung-disk", "join",
			"freeze",
		}
		switch f.status {
		case 0:
		case http.StatusServiceUnavailable:
			causes = append(causes, "full-disk", "disk-errors", "decommission",
				"wipe", "restore", "resurrect", "raft-rot", "recover")
		case http.StatusInternalServerError:
			if causes = []string{"disk-errors"}; !strings.Contains(f.request, "/produce") {
				node = "" // the request may have been forwarded
			}
		default:
			causes = nil
		}
		cause := causeAmong(r.during(f.call, f.ret), node, causes)
		if cause == "" && f.status >= http.StatusInternalServerError {
			cause = r.causeOfRefusal(f)
		}
		if !r.waive(fmt.Sprint("status ", f.status), cause) {
			r.violation("%s at %s got %d at %v without a cause: %s", f.request, f.node, f.status, f.ret, f.text)
		}
	}
}

// sum adds up the series that match a pattern.
func sum(metrics []byte, series string) (total int64) {
	for _, m := range regexp.MustCompile(`(?m)^`+series+` (\S+)$`).FindAllSubmatch(metrics, -1) {
		total += int64(must(strconv.ParseFloat(string(m[1]), 64)))
	}
	return total
}

// checkCounters compares metrics and statistics with what the clients observed.
func (r *run) checkCounters() {
	var committed, stored, delivered, letters int64
	var all []byte
	for _, p := range r.latest() {
		metrics := p.get("/metrics")
		all = append(all, metrics...)
		counted := sum(metrics, `narad_http_requests_total\{.*/produce",status="202"\}`)
		if low := p.accepted.Load(); counted < low || counted > low+p.unanswered.Load() {
			r.violation("%s counts %d accepted produces; clients saw %d, and %d without a response",
				p.name, counted, low, p.unanswered.Load())
		}
		committed += sum(metrics, `narad_messages_produced_total\{.*topic="(?:torture-\d|`+queueTopic+`)"\}`)
	}
	for _, topic := range r.traffic.Topics() {
		t, _ := r.any().client.Topic(context.Background(), topic) // an error shows in the totals
		for _, p := range t.PartitionStats {
			if topic == deadLetterTopic {
				letters += p.HighWatermark
			} else {
				stored += p.HighWatermark
			}
		}
	}
	var least, most int64 // records that repeated produces have stored
	for _, m := range r.traffic.Messages() {
		delivered += int64(m.Copies)
		least, most = least+int64(max(m.Accepted-1, 0)), most+int64(m.Repeats)
	}
	repeats := stored - delivered
	if (repeats < least || repeats > most) && !r.waive("high watermarks differ", r.cause("", 0, divergences)) {
		r.violation("the high watermarks add up to %d, but clients received %d stored messages and repeated %d to %d",
			stored, delivered, least, most)
	}
	// A node counts only its own process's commits, and drops the series of a partition that leaves.
	resets := append([]string{"crash", "power-loss", "stop", "move", "disk-errors"}, divergences...)
	if committed != stored && !r.waive("commit counters differ", r.cause("", r.loaded, resets)) {
		r.violation("the nodes count %d commits, but the high watermarks add up to %d", committed, stored)
	}
	if r.plan.has("tracked") {
		r.checkRetryCounters(all, repeats, letters)
	}
}

// divergences are the causes that replace or damage a partition log.
var divergences = []string{"wipe", "restore", "resurrect", "restored", "recover", "promotion", "bit-rot"}
