package main

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"narad/engine"
	"narad/env"
	"narad/sim"
	"narad/sim/workload"
)

// The power fails while orders are served. After a restart each order was served at least once.
// The test runs the code of this program, and the real engine, on a simulated machine: a seed is a
// run, and a run that failed comes again with its seed.
func TestPowerFails(t *testing.T) {
	for seed := range uint64(20) {
		world := sim.New(sim.Options{Seed: seed})
		machine := world.Machine("shop", sim.MachineConfig{Latency: sim.DefaultLatency()})
		accepted, served := map[string]bool{}, map[string]int{}
		world.Go("test", func() {
			live(world, machine, accepted, served, world.Duration(time.Millisecond, 300*time.Millisecond))
			machine.PowerLoss()
			live(world, machine, accepted, served, time.Minute)
			world.Stop()
		})
		if err := world.Run(time.Hour); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		for order := range accepted {
			if served[order] == 0 {
				t.Errorf("seed %d: %s was accepted and never served", seed, order)
			}
		}
	}
}

// live runs the program on the machine for a while: it sends orders and serves all that come.
func live(world *sim.World, machine *sim.Machine, accepted map[string]bool, served map[string]int,
	lasts time.Duration,
) {
	begun := world.Now()
	machine.Boot(func(e *env.Env) {
		queue, err := engine.Open("data", engine.Options{Env: e})
		if err != nil {
			world.Fail(err)
			return
		}
		_, err = queue.CreateTopic(engine.TopicSpec{Name: topic})
		if err != nil && !errors.Is(err, engine.ErrTopicExists) {
			world.Fail(err)
		}
		e.Go("producer", func() {
			for n := range 50 {
				order := fmt.Sprintf("order %d of the life that began at %v", n, begun)
				if send(queue, order) == nil {
					accepted[order] = true
				}
			}
		})
		for !errors.Is(err, errIdle) {
			err = work(queue, func(order string) { served[order]++ })
		}
	})
	world.Env().Sleep(lasts)
}

// The simulator's own worlds run here as well: clients, faults and checks come with them.
func TestWorld(t *testing.T) {
	if r := workload.Run(workload.Options{Seed: 1}); r.Err != nil {
		t.Fatal(r.Err)
	}
}
