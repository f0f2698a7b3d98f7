// Package storetest tests whether Go code that stores data survives crashes. [Run] runs it on a
// simulated disk with many seeds. It shrinks a run that fails, and prints that run's story and the
// flag that replays it.
//
//	func TestLog(t *testing.T) {
//		storetest.Run(t, storetest.Options{}, func(t *storetest.T) {
//			var confirmed []string // outlives the crashes
//			t.CrashLoop(func(e *env.Env) {
//				… open the store on storetest.NewOS(e), and check that it has what was confirmed …
//				for t.More() {
//					… change it, and then add to confirmed …
//				}
//			})
//		})
//	}
//
// The code must take its files from an [OS], which stands in for package os, or from [env.Env.FS].
// Package vfs says what a power loss may undo. Any tasks, waits and time must come from the
// [env.Env], for which the code gets [env.OS] in production. A store that starts goroutines of its
// own cannot be simulated; "narad-sim crash" tests it unchanged.
//
// The package adds two flags to the test binary:
//
//	-storetest.seeds=N     try N seeds, whatever the options say
//	-storetest.replay=RUN  execute only one run, and log its story
//
// The guide is docs/guides/simulate-your-store.md. For several machines, use package sim itself.
package storetest
