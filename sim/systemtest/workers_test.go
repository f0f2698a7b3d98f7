//go:build integration

package systemtest

import (
	"net"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"time"

	"narad/client"
	"narad/sim/history"
	"narad/sim/traffic"
)

// topics returns the topics of the traffic and of the workers.
func (r *run) topics() []string {
	names := r.traffic.Topics()
	for _, spec := range r.jobTopics() {
		names = append(names, spec.Name)
	}
	return names
}

func (r *run) jobTopics() []client.TopicSpec {
	if !r.plan.has("workers") {
		return nil
	}
	return traffic.JobTopics(r.plainTopic(traffic.JobTopic).Topic)
}

// connectWorker returns a client with the default retries, for the nodes that are members now.
func (r *run) connectWorker() *client.Client {
	var urls []string
	for _, m := range r.members() {
		urls = append(urls, "http://"+m.name)
	}
	o := client.Options{HTTP: &http.Client{Transport: byName{r}}}
	if r.plan.has("users") {
		o.Username, o.Password = "admin", rootPassword
	}
	return must(client.New(strings.Join(urls, ","), o))
}

func (r *run) stopWorkers() {
	if r.workers != nil {
		r.workers.Stop()
	}
}

// checkJobs judges what the workers have seen. Unlike the history's rules, theirs need to know of a
// leader's faults even if it has kept its place.
func (r *run) checkJobs() {
	if r.workers == nil {
		return
	}
	var faults []history.Fault
	for _, f := range r.during(0, forever) {
		hit := f.Partitions
		if hit == nil {
			hit = r.ownedBy(f.Node, f.From, f.To)
		}
		if kind := historyKinds[f.Cause]; kind != "" {
			faults = append(faults, r.declare(f, kind, hit))
		}
	}
	isReplicated := r.replicated(traffic.JobTopic)
	if isReplicated {
		faults = append(faults, r.failovers()...)
	}
	jobs := r.workers.Check(false, faults, func(payload string) bool {
		return !isReplicated && r.waive("job lost", r.destroyer(payload))
	})
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, n := range jobs.Waived {
		r.waivers[name] += n
	}
}

// byName sends a request to the latest process of the machine that its URL names.
type byName struct{ r *run }

func (t byName) RoundTrip(req *http.Request) (*http.Response, error) {
	all := t.r.latest()
	i := slices.IndexFunc(all, func(p *process) bool { return p.name == req.URL.Host })
	if i < 0 {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}
	req = req.Clone(req.Context())
	req.URL.Host = strings.TrimPrefix(all[i].url, "http://")
	req.Host = req.URL.Host
	return all[i].http.Transport.RoundTrip(req)
}

// freeze imitates SIGSTOP. The node accepts connections but reads and sends nothing, and none of
// its broker's tasks wakes up.
func (r *run) freeze(s step) {
	m := r.victim(s)
	defer m.control.hold()()
	if !slices.Contains(r.members(), m) {
		return
	}
	h := m.process.Load().host
	defer r.end(r.begin("freeze", m))
	r.net.change(func() { h.frozen.Store(true) })
	time.Sleep(s.For)
	r.net.thaw(h)
}
