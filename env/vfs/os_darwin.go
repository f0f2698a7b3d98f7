package vfs

import (
	"os"

	"golang.org/x/sys/unix"
)

// On macOS, fsync(2) returns once the drive has the data, possibly only in its cache. F_FULLFSYNC,
// which os.File.Sync uses, also flushes that cache.

func (f *osFile) SyncToDevice() error { return toDevice(f.f) }
func (f *osFile) FlushDevice() error  { return f.Sync() }
func (d *osDir) SyncToDevice() error  { return toDevice(d.self) }
func (d *osDir) FlushDevice() error   { return d.Sync() }

var (
	_ DeviceSyncer = (*osFile)(nil)
	_ DeviceSyncer = (*osDir)(nil)
)

func toDevice(f *os.File) error {
	return control(f, "sync", func(fd uintptr) error {
		return retry(func() error { return unix.Fsync(int(fd)) })
	})
}
