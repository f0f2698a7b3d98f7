package tap

import (
	"testing"

	"github.com/stretchr/testify/require"

	"narad/env/vfs"
)

type writebackSpy struct {
	vfs.File
	started bool
}

func (f *writebackSpy) StartWriteback() { f.started = true }

func TestWritebackIsPassedOn(t *testing.T) {
	spy := &writebackSpy{}
	f, err := (&dir{}).wrap("consumer.ahead", func(string) (vfs.File, error) { return spy, nil })
	require.NoError(t, err)
	f.(vfs.WritebackStarter).StartWriteback()
	require.True(t, spy.started)
}
