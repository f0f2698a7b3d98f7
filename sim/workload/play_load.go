package workload

import (
	"fmt"
	"time"

	"narad/engine/private"
	"narad/env/vfs"
	"narad/sim"
	"narad/sim/disk"
	"narad/sim/scenario"
)

// This file has a scenario's steady load, and the volume whose speed it can state.

// load plays a load step. It is an open loop: a produce is sent when it is due, however long the
// earlier ones take, and is never retried. The step is ok if any job was accepted.
func (p *player) load(st *scenario.Step, res *scenario.Result) {
	producers, consumers := p.e.NewGroup(), p.e.NewGroup()
	producing := true
	for range st.Load.Consumers {
		consumers.Go("consumer", func() {
			for more := true; more; {
				wasProducing := producing
				more = p.work(st, res) || wasProducing
			}
		})
	}
	start, accepted := p.e.Now(), 0
	for sent := 0; sent < st.Jobs(); sent += st.Load.Batch {
		due := start.Add(time.Duration(sent) * time.Second / time.Duration(st.Load.Rate))
		p.e.Sleep(due.Sub(p.e.Now()))
		producers.Go("producer", func() {
			names := make([]string, min(st.Load.Batch, st.Jobs()-sent))
			for i := range names {
				names[i] = fmt.Sprintf("job%d:%d", st.Line, sent+i+1) // no file can name it
			}
			produce := *st
			if keys := st.Load.Keys; keys > 0 {
				produce.Key = fmt.Sprint("key", sent/st.Load.Batch%keys)
			}
			if p.produceBatch(&produce, res, names) == nil {
				accepted += len(names)
			}
		})
	}
	producers.Wait()
	producing = false
	consumers.Wait()

	res.Delivered = nil
	if accepted > 0 {
		res.Status, res.Detail = scenario.OK, fmt.Sprintf("%d of %d jobs accepted", accepted, st.Jobs())
	}
}

// work consumes once for a load and acks what it gets. It reports whether there was a message.
func (p *player) work(st *scenario.Step, res *scenario.Result) bool {
	got := p.receive(st, res, st.Load.Batch, time.Second)
	if len(got) == 0 {
		if res.LastCall().Status != scenario.OK {
			p.e.Sleep(100 * time.Millisecond)
		}
		return false
	}
	hs := make([]held, len(got))
	for i, l := range got {
		hs[i] = l.held
	}
	p.consumer(p.via(st), st.Topic).settleBatch(hs, private.OpAck)
	return true
}

// volume times the syncs of a node as journaled ext4 on cloud block storage would. A sync writes
// the file's dirty data. If the file's size has changed, or it is a directory, it then writes the
// journal, and then the journal's commit block. Requests overlap, up to the volume's two caps.
type volume struct {
	scenario.Disk
	node  *node
	sizes map[disk.Ino]int64 // at each file's last sync
	// The requests so far have used up each cap until this time.
	requests, bytes time.Duration
}

const (
	journalRequests = 2
	maxRequest      = 256 << 10             // bytes
	volumeBurst     = 20 * time.Millisecond // how much unused capacity a volume saves up
)

func newVolume(n *node, speed scenario.Disk) *volume {
	return &volume{Disk: speed, node: n, sizes: map[disk.Ino]int64{}}
}

// syncTime is the machine's [sim.Machine.SyncTime].
func (v *volume) syncTime(file disk.Ino) time.Duration {
	d := v.node.m.Disk()
	info, _ := d.Stat(file) // it is open
	var dirty int64
	if !info.Dir {
		dirty = int64(d.UnsyncedSectors(file)) * vfs.SectorSize
	}
	requests := (dirty + maxRequest - 1) / maxRequest
	inTurn := min(requests, 1)
	if info.Dir || info.Size != v.sizes[file] {
		requests, inTurn = requests+journalRequests, inTurn+journalRequests
	}
	v.sizes[file] = info.Size

	now := v.node.run.w.Now().Sub(0)
	v.requests = max(v.requests, now-volumeBurst) + time.Duration(requests)*time.Second/time.Duration(v.IOPS)
	v.bytes = max(v.bytes, now-volumeBurst) + time.Duration(dirty)*time.Second/time.Duration(v.Throughput)
	return max(now, v.requests, v.bytes) - now + time.Duration(inTurn)*v.Latency
}

// healthySync returns how long a sync may take without a fault. The machine reports any longer
// delay to the history.
func (r *run) healthySync() time.Duration {
	if r.scenario != nil && r.scenario.Disk != nil {
		return sim.HealthyDelay
	}
	return steadyLatency().Sync.Max
}
