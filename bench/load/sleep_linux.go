package load

import "golang.org/x/sys/unix"

// sleepUntil blocks the thread until a deadline, more precisely than time.Sleep.
func sleepUntil(at int64) {
	for left := at - now(); left > 0; left = at - now() {
		ts := unix.NsecToTimespec(left)
		unix.Nanosleep(&ts, nil)
	}
}
