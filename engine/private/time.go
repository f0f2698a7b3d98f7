package private

import "time"

// Time converts Unix milliseconds as they are stored and sent, where 0 means unknown, to a time
// that is zero if unknown.
func Time(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms)
}

// UnixMilli is the inverse of [Time].
func UnixMilli(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMilli()
}
