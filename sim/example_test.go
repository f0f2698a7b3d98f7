package sim_test

import (
	"fmt"
	"log"
	"time"

	"narad/env"
	"narad/sim"
)

// save is the code under test. It has a point on either side of its sync.
func save(e *env.Env) {
	dir, err := e.FS().OpenRoot("/", false)
	check(err)
	f, err := dir.Create("greeting")
	check(err)
	check(dir.Sync())
	_, err = f.WriteAt([]byte("hello"), 0)
	check(err)
	e.Point("written")
	check(f.Sync())
	e.Point("synced")
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// This example cuts the power at two points of a small program, with many seeds. To ask such a
// question about Narad itself, write a scenario file for "narad-sim run".
func Example() {
	points := []string{"written", "synced"}
	for _, point := range points {
		lost := false
		for seed := range uint64(50) {
			w := sim.New(sim.Options{Seed: seed, Points: points})
			m := w.Machine("m", sim.MachineConfig{})
			m.ArmCrashAt(sim.PowerFailure, point, 1)
			m.Boot(save)
			check(w.Run(time.Minute))

			data, _ := m.Disk().DurableFile("greeting")
			lost = lost || string(data) != "hello"
		}
		fmt.Printf("a power loss at %q can lose the write: %t\n", point, lost)
	}
	// Output:
	// a power loss at "written" can lose the write: true
	// a power loss at "synced" can lose the write: false
}
