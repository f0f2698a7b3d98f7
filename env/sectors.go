package env

import (
	"time"

	"narad/env/vfs"
)

// NewSectorWatch returns a watch that uses e's clock.
func (e *Env) NewSectorWatch() *vfs.SectorWatch {
	return &vfs.SectorWatch{Now: func() time.Duration { return time.Duration(e.Now()) }, Sleep: e.Sleep}
}
