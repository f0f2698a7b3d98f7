package daemon

import (
	"cmp"
	"sync"
	"time"

	"narad/cluster"
	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/event"
	"narad/env"
	"narad/internal/metastore"
	"narad/server/offline/salvage"
	"narad/wal"
)

const (
	// A list is reused for restFactor times as long as its search took, within these limits,
	// because peers ask for a node's status often.
	restFactor             = 100
	minKeptFor, maxKeptFor = time.Second, 5 * time.Minute

	// A status waits routineKeptWait for a search, which suffices for a few hundred topics. If the
	// last list may well be wrong it waits urgentKeptWait, half of what a peer allows a status.
	routineKeptWait, urgentKeptWait = 50 * time.Millisecond, time.Second

	maxKept = 100
)

// keptData lists the data that the node keeps for its operator. A search reads the directory of
// every topic, so it runs in the background, and a status falls back on the last list.
type keptData struct {
	mu      sync.Mutex                       // guards the fields below
	search  func() []cluster.QuarantinedCopy // nil before start and after stop
	last    []cluster.QuarantinedCopy
	expires time.Time
	running chan struct{} // closed when the search in progress ends; nil without one
	urgent  bool          // that search is likely to change the list
	again   bool          // something was kept after it began
}

// start begins the first search, so that an operator sees what a recovery has kept.
func (k *keptData) start(search func() []cluster.QuarantinedCopy) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.search = search
	k.begin(true)
}

// stop waits for the search in progress, and prevents further ones.
func (k *keptData) stop() {
	k.mu.Lock()
	k.search = nil
	running := k.running
	k.mu.Unlock()
	if running != nil {
		<-running
	}
}

// listen begins a search if the engine has kept something. It does not block.
func (k *keptData) listen(v engine.Event) {
	if keepsData(v) {
		k.mu.Lock()
		defer k.mu.Unlock()
		k.again = true
		k.begin(true)
	}
}

func keepsData(v engine.Event) bool {
	switch v := v.(type) {
	case event.DirectoryKept, event.ReplicaQuarantined, event.LedgerLost, dispatch.SpillDamaged:
		return true
	case event.WAL:
		_, damaged := v.Event.(wal.Damaged)
		return damaged
	}
	return false
}

// list implements [cluster.Options.Kept].
func (k *keptData) list() []cluster.QuarantinedCopy {
	k.mu.Lock()
	expired := k.running == nil && !time.Now().Before(k.expires)
	if expired {
		k.begin(len(k.last) > 0) // the operator may have removed some
	}
	var wait time.Duration
	if k.urgent {
		wait = urgentKeptWait
	} else if expired {
		wait = routineKeptWait
	}
	running := k.running
	k.mu.Unlock()

	if running != nil {
		select {
		case <-running:
		case <-time.After(wait):
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.last
}

// begin starts a search, unless one is in progress. The caller holds the mutex.
func (k *keptData) begin(urgent bool) {
	k.urgent = k.urgent || urgent
	if k.search != nil && k.running == nil {
		k.running = make(chan struct{})
		go k.run(k.search)
	}
}

// run searches until the list has everything that was kept in the meantime.
func (k *keptData) run(search func() []cluster.QuarantinedCopy) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for more := true; more; more = k.again && k.search != nil {
		k.again = false
		k.mu.Unlock()
		began := time.Now()
		found := search()
		k.mu.Lock()
		k.last = found
		k.expires = began.Add(min(max(restFactor*time.Since(began), minKeptFor), maxKeptFor))
	}
	close(k.running)
	k.running, k.urgent = nil, false
}

// searchKept returns what it can read. A failing disk is reported by those who need it.
func (n *daemon) searchKept() (found []cluster.QuarantinedCopy) {
	root, err := cmp.Or(n.host.Env, env.OS()).FS().OpenRoot(n.config.Storage.DataDir, false)
	if err != nil {
		return nil
	}
	defer root.Close()
	items, _ := salvage.Kept(root, func(string) *metastore.State { return n.meta.State() })
	for _, item := range items[:min(len(items), maxKept)] {
		found = append(found, cluster.QuarantinedCopy{
			Kind: string(item.Kind), Topic: item.Topic, Partition: item.Partition,
			Dir: item.Path, Bytes: item.Bytes,
		})
	}
	return found
}
