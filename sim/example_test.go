package sim_test

import (
	"fmt"
	"log"
	"time"

	"narad/env"
	"narad/sim"
)

// save is the code under test. It has a point before its sync.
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
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// This example aims a crash at one point of a small program. Package storetest crashes a program
// everywhere, with many seeds.
func Example() {
	w := sim.New(sim.Options{Seed: 1, Points: []string{"written"}})
	m := w.Machine("m", sim.MachineConfig{})
	m.ArmCrashAt(sim.ProcessCrash, "written", 1)
	m.Boot(save)
	check(w.Run(time.Minute))

	data, exists := m.Disk().DurableFile("greeting")
	fmt.Printf("the name is durable: %t; the durable contents: %q\n", exists, data)
	// Output:
	// the name is durable: true; the durable contents: ""
}
