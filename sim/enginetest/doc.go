// Package enginetest runs scripted tests of a whole engine on simulated machines, in virtual time.
// The tests of engine and of engine/internal/partition use it.
//
//	enginetest.Run(t, func(l *enginetest.Lab) {
//		l.MustBoot()
//		l.CreateTopic(enginetest.PlainSpec(time.Minute))
//		l.Produce("t", "hello")
//		l.Machine.PowerLoss()
//		l.MustBoot()
//		require.Equal(t, []string{"hello"}, l.Drain("t"))
//	})
//
// A [Lab] is one machine, and a [Trio] is a cluster of three. A helper that takes no topic works on
// the topic named "t". One that returns no error fails the test if its call fails.
//
// The package imports the engine, so only external test packages can use it. They reach internals
// through their own export_test.go. A helper that a single file needs belongs in that file.
package enginetest
