package main

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"narad/engine"
	"narad/env"
	"narad/sim/storetest"
)

// TestCrashes crashes the machine while orders are being served, and checks that every accepted
// order is served at least once. It runs this program's code and the real engine.
func TestCrashes(t *testing.T) {
	storetest.Run(t, storetest.Options{Seeds: 20}, func(t *storetest.T) {
		var accepted []string
		served := map[string]bool{}
		ctx := context.Background() // a context that can end would run outside the simulator
		t.CrashLoop(func(e *env.Env) {
			queue, err := engine.Open("data", engine.Options{Env: e})
			if err != nil {
				t.Fatal(err)
			}
			_, err = queue.CreateTopic(ctx, engine.TopicSpec{Name: topic, Tracked: true})
			if err != nil && !errors.Is(err, engine.ErrTopicExists) {
				t.Fatal(err)
			}
			e.Go("producer", func() {
				for t.More() {
					order := fmt.Sprint("order ", e.Uint64())
					if send(ctx, queue, order) == nil {
						accepted = append(accepted, order)
					}
				}
			})
			for !errors.Is(err, errIdle) {
				err = work(ctx, queue, func(order string) { served[order] = true })
			}
		})
		for _, order := range accepted {
			if !served[order] {
				t.Errorf("%s was accepted but never served", order)
			}
		}
	})
}
