package bench

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"narad/bench/load"
	"narad/bench/report"
	"narad/cluster/node"
	"narad/engine"
)

// Load on the parent topic.
const (
	fanoutProducers = 16
	fanoutPayload   = 100  // bytes
	fanoutPace      = 5000 // messages per second in paced runs
)

// FanoutRun holds the measurements of a parent with a given number of children.
type FanoutRun struct {
	Children int            `json:"children"`
	Paced    bool           `json:"paced"`
	Messages int            `json:"messages"`
	Rate     float64        `json:"produces_per_second"`
	Latency  report.Latency `json:"produce_latency"`
	Lag      int64          `json:"lag_messages"` // slowest child's lag when the producers stop
	CatchUp  time.Duration  `json:"catch_up_ns"`  // time until every child has caught up
	CPU      float64        `json:"cpu_us"`       // per message, including its copies
}

// growChildren measures the cost of fan-out to the parent on a single node.
func (o Options) growChildren() (report.Section, error) {
	s := report.Section{Title: "Number of children", Table: report.Table{Columns: []string{
		"producers", "children", "produces/s", "p50", "p99", "lag at the end", "level after", "CPU µs/copy",
	}}}
	s.Notes = []string{fmt.Sprintf("%d producers send single messages of %d bytes to 3 partitions. "+
		"The CPU time of a copy is the difference to the run without children.", fanoutProducers, fanoutPayload)}
	var all []FanoutRun
	for _, producers := range []string{"paced", "flat out"} {
		var alone float64
		for _, children := range pick(o, []int{0, 2}, []int{0, 1, 10, 100}) {
			o.Progress("%d children, %s", children, producers)
			r := FanoutRun{Children: children, Paced: producers == "paced"}
			if err := o.runFanout(&r); err != nil {
				return s, err
			}
			if children == 0 {
				alone = r.CPU
			}
			s.Table.Add(producers, children, r.Rate, r.Latency.P50, r.Latency.P99, r.Lag, r.CatchUp,
				(r.CPU-alone)/float64(max(children, 1)))
			all = append(all, r)
		}
	}
	s.Data = all
	return s, nil
}

func (o Options) runFanout(r *FanoutRun) error {
	dir, err := os.MkdirTemp(o.Dir, "children")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	n, err := node.Open(dir, node.Options{})
	if err != nil {
		return err
	}
	defer n.Close()
	parent, err := n.CreateTopic(engine.TopicSpec{Name: "parent"})
	for i := 0; i < r.Children && err == nil; i++ {
		_, err = n.Fanout.Create(parent, engine.TopicSpec{Name: fmt.Sprint("child", i)}, 0)
	}
	if err != nil {
		return err
	}
	// The first round only opens the logs; its results are discarded.
	for _, d := range []time.Duration{20 * time.Millisecond, pick(o, 50*time.Millisecond, 3*time.Second)} {
		cpu := load.OwnCPU()
		if err := errors.Join(r.produce(n, d), r.catchUp(n, parent)); err != nil {
			return err
		}
		r.CPU = float64((load.OwnCPU() - cpu).Microseconds()) / float64(r.Messages)
	}
	return nil
}

func (r *FanoutRun) produce(n *node.Node, d time.Duration) error {
	m := engine.Message{Topic: "parent", Payload: make([]byte, fanoutPayload)}
	took, errs := make([][]int64, fanoutProducers), make([]error, fanoutProducers)
	start := time.Now()
	var producers sync.WaitGroup
	for p := range fanoutProducers {
		producers.Go(func() {
			for i := p; errs[p] == nil && (i == p || time.Since(start) < d); i += fanoutProducers {
				if r.Paced {
					time.Sleep(time.Duration(i)*time.Second/fanoutPace - time.Since(start))
				}
				began := time.Now()
				errs[p] = n.Produce(m)
				took[p] = append(took[p], int64(time.Since(began)))
			}
		})
	}
	producers.Wait()
	r.Messages = len(slices.Concat(took...))
	r.Rate, r.Latency = float64(r.Messages)/time.Since(start).Seconds(), report.Distribution(took...)
	return errors.Join(errs...)
}

func (r *FanoutRun) catchUp(n *node.Node, parent engine.Topic) error {
	lag := func() (most int64) {
		for _, c := range n.Fanout.Here() {
			most = max(most, c.Lag)
		}
		return most
	}
	start := time.Now()
	err := n.Fanout.Flush(parent, time.Minute)
	for r.Lag = lag(); err == nil && lag() > 0; time.Sleep(10 * time.Millisecond) {
		if time.Since(start) > 10*time.Minute {
			err = errors.New("the children do not catch up")
		}
	}
	r.CatchUp = time.Since(start)
	return err
}
