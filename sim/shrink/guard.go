package shrink

import (
	"errors"
	"fmt"
)

// ErrDiscarded is wrapped by the errors of [Guard].
var ErrDiscarded = errors.New("shrink: the run was discarded")

// Guard returns the result of run, or an error if it panics or calls hang, which suits
// [sim.Options.Hang]. An edited input reaches states that no seed does, and must not take the
// search down with it. Go cannot stop a goroutine, so a run that hangs is left behind.
func Guard[T any](run func(hang func(report string)) T) (result T, err error) {
	done := make(chan T, 1)
	broken := make(chan error, 2) // a run that has hung may yet panic
	go func() {
		defer func() {
			if v := recover(); v != nil {
				broken <- fmt.Errorf("%w: it panicked: %v", ErrDiscarded, v)
			}
		}()
		done <- run(func(string) { broken <- fmt.Errorf("%w: it hung", ErrDiscarded) })
	}()
	select {
	case result = <-done:
	case err = <-broken:
	}
	return result, err
}
