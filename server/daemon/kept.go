package daemon

import (
	"sync"
	"time"

	"narad/cluster"
	"narad/env"
	"narad/internal/metastore"
	"narad/server/offline/salvage"
)

const (
	// A list is reused for restFactor times as long as its search took, within these limits. Peers
	// ask for a node's status often, but an operator should see at once what a recovery has kept.
	restFactor             = 100
	minKeptFor, maxKeptFor = time.Second, 30 * time.Second

	maxKept = 100
)

// keptData lists the data that the node keeps for its operator.
type keptData struct {
	env     *env.Env
	dataDir string
	store   metastore.Store

	mu      sync.Mutex
	expires env.Instant
	last    []cluster.QuarantinedCopy
}

// list implements [cluster.Options.Kept]. While one call searches, the others get the last list.
func (k *keptData) list() []cluster.QuarantinedCopy {
	k.mu.Lock()
	defer k.mu.Unlock()
	if now := k.env.Now(); now >= k.expires {
		k.expires = now.Add(maxKeptFor)
		k.mu.Unlock()
		found := k.search()
		k.mu.Lock()
		k.last = found
		took := k.env.Now().Sub(now)
		k.expires = now.Add(min(max(restFactor*took, minKeptFor), maxKeptFor))
	}
	return k.last
}

// search returns what it can read. A failing disk is reported by those who need it.
func (k *keptData) search() (found []cluster.QuarantinedCopy) {
	root, err := k.env.FS().OpenRoot(k.dataDir, false)
	if err != nil {
		return nil
	}
	defer root.Close()
	items, _ := salvage.Kept(root, func(string) *metastore.State { return k.store.State() })
	for _, item := range items[:min(len(items), maxKept)] {
		found = append(found, cluster.QuarantinedCopy{
			Kind: string(item.Kind), Topic: item.Topic, Partition: item.Partition,
			Dir: item.Path, Bytes: item.Bytes,
		})
	}
	return found
}
