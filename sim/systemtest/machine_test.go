//go:build integration

package systemtest

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/crypto/bcrypt"

	"narad/client"
	"narad/cluster/node"
	"narad/env"
	"narad/internal/metastore"
	"narad/server/config"
	"narad/server/daemon"
	"narad/sim/disk"
	"narad/sim/history"
)

const (
	rootPassword  = "root password"
	clusterSecret = "a secret that is long enough to seal passwords"
	diskLatency   = 2 * time.Millisecond // at most, for an operation that changes something
	// The ack windows of docs/reference/delivery.md, plus the disk operations of one tick.
	crashWindow     = 100*time.Millisecond + 50*diskLatency
	powerLossWindow = time.Second + crashWindow
)

// lock is a mutex that a bubble can wait for.
type lock chan struct{}

func newLock() lock { return make(lock, 1) }

func (l lock) hold() (release func()) {
	l <- struct{}{}
	return func() { <-l }
}

// machine runs one node, in one process after another.
type machine struct {
	name              string
	control, diskBusy lock // held by a step that ends processes, and by one that breaks the disk
	skew              atomic.Int64
	hung, failing     atomic.Bool // the state of the disk
	process           atomic.Pointer[process]
	unmounted         bool // it stands in for a machine whose disk is late

	// Guarded by run.mu.
	ip       string
	volume   volume
	capacity int64
	down     *fault // ends when the next process serves
	assigned map[history.Partition]metastore.Assignment
}

// process is one call of daemon.Run.
type process struct {
	*machine
	host     *host
	url      string
	http     *http.Client
	client   *client.Client // as root
	broker   atomic.Pointer[node.Node]
	serving  atomic.Bool
	ending   atomic.Bool // the plan ends it, or expects it to exit
	killed   atomic.Bool
	hangs    atomic.Int64 // disk operations that are hanging
	progress atomic.Uint64
	stop     context.CancelFunc
	exited   chan struct{}
	err      error // valid once it has exited

	accepted, unanswered atomic.Int64 // single produces, as clients saw them
}

func (r *run) newMachine(name string) *machine {
	return &machine{
		name: name, control: newLock(), diskBusy: newLock(), ip: r.newIP(), volume: r.newVolume(),
		capacity: capacity, assigned: map[history.Partition]metastore.Assignment{},
	}
}

func (r *run) newIP() string { return fmt.Sprint("10.0.0.", r.addresses.Add(1)) }

// configure returns a node's configuration. The caller must hold r.mu.
func (r *run) configure(m *machine) *config.Loaded {
	cluster := map[string]any{}
	if !r.single && m.name != remoteMachine {
		var peers []string
		for _, peer := range r.machines {
			if peer.name != m.name {
				peers = append(peers, r.peerEntry(peer))
			}
		}
		cluster["addr"], cluster["peers"] = m.ip+":7943", append(peers, r.peerEntry(m))
		cluster["auto_replace"] = !m.unmounted
	}
	security, remotes := map[string]any{"enabled": r.plan.has("users")}, map[string]any{}
	if r.plan.has("mutual-tls") {
		security["cluster_tls_cert_file"], security["cluster_tls_key_file"] = r.cert.file, r.cert.keyFile
		security["cluster_tls_ca_file"] = r.cert.file
	}
	if r.plan.has("remote") {
		remotes["api_hop_encrypted"], remotes["allow_addresses"] = true, []string{proxyIP + "/32"}
		remotes["allowed_hosts"] = []string{"*" + domain, proxyIP}
	}
	if r.plan.has("snapshots") {
		cluster["raft_snapshot_threshold"], cluster["raft_trailing_logs"] = 4, 2
		cluster["raft_snapshot_interval"] = "2s"
	}
	if r.plan.has("slow-moves") {
		cluster["move_bytes_per_second"] = 1 << 16
	}
	fanout := map[string]any{}
	if r.plan.has("linger") {
		fanout["linger_ms"] = 2000
	}
	storage := map[string]any{"data_dir": m.volume.dir, "min_free_bytes": floor, "ingress_wal_prealloc": false}
	if r.plan.has("spills") {
		storage["ledger_entries"] = 8
	}
	if r.plan.has("scrubs") {
		storage["scrub_interval_ms"] = 7000
	}
	sqs := map[string]any{}
	if r.plan.has("sqs") {
		sqs["addr"], sqs["replicas"] = m.ip+sqsPort, 1
		if r.replicated(queueTopic) && m.name != remoteMachine {
			sqs["replicas"] = 3
		}
	}
	return must(config.Load(config.Sources{
		Hostname: m.name,
		Environ:  []string{"NARAD_CLUSTER_SECRET=" + clusterSecret, "NARAD_ADMIN_PASSWORD=" + rootPassword},
		File: must(json.Marshal(map[string]any{
			"cluster": cluster, "fanout": fanout, "security": security, "remotes": remotes,
			"http":    map[string]any{"addr": m.ip + ":7942", "direct": !r.plan.has("net-http")},
			"storage": storage, "sqs": sqs,
		})),
	}))
}

func (r *run) peerEntry(m *machine) string {
	if r.plan.has("dns") {
		return m.name + "@" + hostName(m.ip) + ":7943"
	}
	return m.name + "@" + m.ip + ":7943"
}

// launch starts a process without telling clients about it.
func (r *run) launch(m *machine) *process {
	r.mu.Lock()
	defer r.mu.Unlock()
	ctx, stop := context.WithCancel(context.Background())
	p := &process{
		machine: m, host: &host{machine: m.name, ip: m.ip}, url: "http://" + m.ip + ":7942",
		stop: stop, exited: make(chan struct{}),
	}
	p.http = &http.Client{Transport: r.newTransport(p)}
	p.client = r.clientOf(p, "admin", rootPassword)
	r.net.change(func() { delete(r.net.off, m.ip) })
	tasks := &goroutines{skew: &m.skew, frozen: &p.host.frozen}
	o := daemon.Options{
		Config: r.configure(m), DisplayDir: "data",
		Logger:  slog.New(processLog{r.log.With("at", m.name).Handler(), r, p}),
		Serving: func(string) { r.serves(p) },
		Host: daemon.Host{
			Listen: func(addr string) (net.Listener, error) { return r.net.listen(p.host, addr) },
			Dial:   func(ctx context.Context, addr string) (net.Conn, error) { return r.net.dial(ctx, p.host, addr) },
			Lookup: r.lookUp,
			Env:    env.Simulated(tasks, r.fileSystem(m.volume.disk, p.beforeIO)),
			Opened: func(n *node.Node) { r.watch(p, n) }, IOProgress: p.ioProgress, PasswordCost: bcrypt.MinCost,
		},
	}
	r.processes.Go(func() {
		p.err = daemon.Run(ctx, o)
		if !p.killed.Load() {
			r.note("%s exits: %v", m.name, p.err)
		}
		p.http.CloseIdleConnections()
		close(p.exited)
	})
	return p
}

// start starts a node. Like a service manager, it restarts one whose disk keeps it from starting.
func (r *run) start(m *machine) *process {
	r.note("%s starts", m.name)
	began, p := r.now(), r.launch(m)
	m.process.Store(p)
	r.publish()
	r.processes.Go(func() {
		<-p.exited
		if p.ending.Load() {
			return
		}
		if cause := r.cause(m.name, began, badDisk); p.serving.Load() || !r.waive("start failed", cause) {
			r.violation("%s exited by itself: %v", m.name, p.err)
			return
		}
		time.Sleep(2 * time.Second)
		if !p.ending.Load() {
			r.start(m)
		}
	})
	return p
}

func (r *run) clientOf(p *process, user, password string) *client.Client {
	o := client.Options{Attempts: 1, Timeout: 20 * time.Second, HTTP: p.http}
	if r.plan.has("users") {
		o.Username, o.Password = user, password
	}
	return must(client.New(p.url, o))
}

func (r *run) serves(p *process) {
	p.serving.Store(true)
	r.mu.Lock()
	defer r.mu.Unlock()
	if p.down != nil && !p.ending.Load() {
		p.down.To, p.down = r.now(), nil
	}
}

// ends records that a node is about to go down.
func (r *run) ends(m *machine, cause string) (*process, *fault) {
	p := m.process.Load()
	p.ending.Store(true)
	f := r.begin(cause, m)
	r.mu.Lock()
	defer r.mu.Unlock()
	if m.down != nil {
		m.down.To = f.From
	}
	m.down = f
	return p, f
}

// terminate stops a node gracefully.
func (r *run) terminate(m *machine) {
	p, f := r.ends(m, "stop")
	served := p.serving.Load()
	p.stop()
	<-p.exited
	if cause := r.cause(m.name, f.From-powerLossWindow, badDisk); p.err != nil && r.waive("stop failed", cause) {
		r.mu.Lock()
		defer r.mu.Unlock()
		f.Cause = "stop with " + cause
	} else if p.err != nil && served {
		r.violation("%s did not stop cleanly: %v", m.name, p.err)
	}
}

// kill ends a node at once. Its goroutines then wind down, without a network or a disk.
func (r *run) kill(m *machine, powerLoss bool) {
	cause := "crash"
	if powerLoss {
		cause = "power-loss"
	}
	r.quiesce()
	p, _ := r.ends(m, cause)
	p.killed.Store(true)
	r.net.change(func() { p.host.dead, p.host.reset, r.net.off[p.host.ip] = true, powerLoss, powerLoss })
	v := r.takeAway(r.volumeOf(m))
	if powerLoss {
		v.disk.PowerLoss(chance{})
	}
	r.mount(m, v)
	p.stop()
}

func (r *run) volumeOf(m *machine) volume {
	r.mu.Lock()
	defer r.mu.Unlock()
	return m.volume
}

func (r *run) mount(m *machine, v volume) {
	r.mu.Lock()
	defer r.mu.Unlock()
	m.volume = v
	v.disk.SetCapacity(m.capacity)
}

// beforeIO is the process's disk.Hook. Its delays are where a crash can interrupt the engine.
func (p *process) beforeIO(op disk.Op) error {
	if p.hung.Load() {
		p.hangs.Add(1)
		for p.hung.Load() && !p.killed.Load() {
			time.Sleep(250 * time.Millisecond)
		}
		p.hangs.Add(-1)
	}
	if op.Kind.Changes() {
		time.Sleep(rand.N(diskLatency))
	}
	if p.killed.Load() || op.Kind.Changes() && p.failing.Load() && rand.IntN(4) == 0 {
		return syscall.EIO
	}
	return nil
}

func (p *process) ioProgress() uint64 {
	if p.hangs.Load() > 0 {
		return p.progress.Load()
	}
	return p.progress.Add(1)
}

// watch follows a node's view of the assignments, which tells whose partitions a fault affects.
func (r *run) watch(p *process, n *node.Node) {
	p.broker.Store(n)
	var last atomic.Pointer[metastore.State]
	last.Store(n.State())
	update := func() {
		state := n.State()
		r.checkOwners(last.Swap(state), state)
		r.checkInheritance(state)
		r.checkNoBadChange(state)
		r.checkMoveCount(n.Moves())
		r.mu.Lock()
		defer r.mu.Unlock()
		if p.killed.Load() {
			return
		}
		for _, topic := range r.topics() {
			for i, a := range state.Placement(topic).All() {
				r.assign(p.machine, history.Partition{Topic: topic, Index: int(i)}, a)
			}
		}
	}
	n.Metastore().Watch(update)
	update()
}

// assign records a change in m's view of a partition. The caller must hold r.mu.
func (r *run) assign(m *machine, at history.Partition, a metastore.Assignment) {
	was, known := m.assigned[at]
	m.assigned[at] = a
	now := r.now()
	if !known || was.Owner != a.Owner {
		for i := range r.tenures {
			if t := &r.tenures[i]; t.observer == m && t.partition == at {
				t.to = min(t.to, now)
			}
		}
		r.tenures = append(r.tenures, tenure{m, at, a.Owner, now, forever})
	}
	f := &fault{Cause: "move", Partitions: []history.Partition{at}, From: now, To: now}
	if a.Replicated() {
		f.From -= handoverTime
	}
	switch {
	case !known:
	case a.Owner != was.Owner && a.Copied && a.TruncatedIn >= a.Since:
		f.Cause = "promotion"
		r.faults = append(r.faults, f)
	case a.Epoch > was.Epoch && (m.name == was.Owner || m.name == a.Owner):
		r.faults = append(r.faults, f)
	}
}

// processLog drops what a killed process logs while it winds down, and alerts the operator when a
// partition is refused.
type processLog struct {
	slog.Handler
	r *run
	p *process
}

func (h processLog) Enabled(ctx context.Context, l slog.Level) bool {
	return !h.p.killed.Load() && h.Handler.Enabled(ctx, l)
}

func (h processLog) Handle(ctx context.Context, line slog.Record) error {
	h.r.checkLogLine(h.p, line)
	if strings.HasPrefix(line.Message, "a scrub found damage") {
		h.r.checkFinding(h.p, line)
	}
	if strings.HasPrefix(line.Message, "partition cannot be served") {
		attrs := map[string]string{}
		line.Attrs(func(a slog.Attr) bool { attrs[a.Key] = a.Value.String(); return true })
		if strings.Contains(attrs["error"], "to accept the loss") {
			at := history.Partition{Topic: attrs["topic"], Index: must(strconv.Atoi(attrs["partition"]))}
			h.r.processes.Go(func() { h.r.acceptLoss(h.p, at) })
		}
	}
	return h.Handler.Handle(ctx, line)
}

func (h processLog) WithAttrs(attrs []slog.Attr) slog.Handler {
	return processLog{h.Handler.WithAttrs(attrs), h.r, h.p}
}

// ready returns nil if /readyz responds with 200.
func (p *process) ready() error {
	return p.client.Call(context.Background(), "GET", "/readyz", nil, nil, nil)
}

// leads reports whether the process considers itself the leader.
func (p *process) leads() bool {
	n := p.broker.Load()
	if n == nil || n.SingleNode() || p.ending.Load() {
		return false
	}
	leader, _ := n.Store().Leader()
	return leader == p.name
}

func mentions(err error, text string) bool { return err != nil && strings.Contains(err.Error(), text) }
