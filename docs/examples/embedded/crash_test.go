package main

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"narad/engine"
	"narad/env"
	"narad/sim"
	"narad/sim/workload"
)

// TestPowerFails cuts the power while orders are being served, and checks that every accepted order
// is served at least once after the restart. It runs this program's code and the real engine on a
// simulated machine, so a failure can be reproduced from its seed.
func TestPowerFails(t *testing.T) {
	for seed := range uint64(20) {
		world := sim.New(sim.Options{Seed: seed})
		machine := world.Machine("shop", sim.MachineConfig{Latency: sim.DefaultLatency()})
		accepted, served := map[string]bool{}, map[string]int{}
		world.Go("test", func() {
			runFor(world, machine, accepted, served, world.Duration(time.Millisecond, 300*time.Millisecond))
			machine.PowerLoss()
			runFor(world, machine, accepted, served, time.Minute)
			world.Stop()
		})
		if err := world.Run(time.Hour); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		for order := range accepted {
			if served[order] == 0 {
				t.Errorf("seed %d: %s was accepted but never served", seed, order)
			}
		}
	}
}

// runFor boots the program on the machine, and lets it send and serve orders for a duration.
func runFor(world *sim.World, machine *sim.Machine, accepted map[string]bool, served map[string]int,
	duration time.Duration,
) {
	started := world.Now()
	ctx := context.Background() // a context that can end would run outside the simulator
	machine.Boot(func(e *env.Env) {
		queue, err := engine.Open("data", engine.Options{Env: e})
		if err != nil {
			world.Fail(err)
			return
		}
		_, err = queue.CreateTopic(ctx, engine.TopicSpec{Name: topic, Tracked: true})
		if err != nil && !errors.Is(err, engine.ErrTopicExists) {
			world.Fail(err)
		}
		e.Go("producer", func() {
			for n := range 50 {
				order := fmt.Sprintf("order %d of the run started at %v", n, started)
				if send(ctx, queue, order) == nil {
					accepted[order] = true
				}
			}
		})
		for !errors.Is(err, errIdle) {
			err = work(ctx, queue, func(order string) { served[order]++ })
		}
	})
	world.Env().Sleep(duration)
}

// TestWorld runs one of Narad's own workloads, which bring their own clients, faults and checks.
func TestWorld(t *testing.T) {
	if r := workload.Run(workload.Options{Seed: 1}); r.Err != nil {
		t.Fatal(r.Err)
	}
}
