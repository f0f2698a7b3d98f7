package broker

import (
	"errors"
	"fmt"
	"io/fs"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine"
	"narad/engine/private"
	"narad/internal/metastore"
	"narad/server/internal/admit"
)

func TestClassify(t *testing.T) {
	noSpace := &fs.PathError{Op: "write", Path: "secret", Err: syscall.ENOSPC}
	for _, c := range []struct {
		err     error
		code    Code
		outcome Outcome
	}{
		{engine.ErrInvalid, CodeInvalidArgument, NoEffect},
		{engine.ErrDiskFull, CodeDiskFull, NoEffect},
		{engine.ErrDiskStalled, CodeUnavailable, NoEffect},
		{&admit.Refusal{Limit: limitCPU}, CodeOverloaded, NoEffect},
		{&admit.Refusal{Limit: limitProduces}, CodeTooManyRequests, NoEffect},
		{private.ErrOwnerDead, CodeOwnerDown, NoEffect},
		{ackError(private.ErrFrozen), CodeAckNotApplied, NoEffect},
		{metastore.ErrSchemaConflict, CodeTopicChanged, NoEffect},

		{private.ErrOwnerSilent, CodeOwnerSilent, OutcomeUnknown},
		{ackError(private.ErrOwnerSilent), CodeOwnerSilent, OutcomeUnknown},
		{metastore.ErrUncertain, CodeChangeUncertain, OutcomeUnknown},
		{noSpace, CodeOutOfResources, OutcomeUnknown},
		{private.OutcomeUnknown(errors.Join(engine.ErrDiskFull, noSpace)), CodeDiskFull, OutcomeUnknown},
		{errors.New("secret"), CodeInternal, OutcomeUnknown},
		{errors.Join(engine.ErrProduceFailed, noSpace), CodeProduceFailed, OutcomeUnknown},
		{errors.Join(engine.ErrProduceFailed, engine.ErrClosed), CodeShuttingDown, OutcomeUnknown},
		{errors.Join(engine.ErrUnavailable, metastore.ErrUncertain), CodeUnavailable, OutcomeUnknown},
	} {
		e := Classify(fmt.Errorf("context: %w", c.err))
		require.Equal(t, c.code, e.Code, c.err)
		require.Equal(t, c.outcome, e.Outcome, c.err)
		require.NotContains(t, e.Text, "secret")
	}
}

// A lower layer that declines one step of a change cannot vouch for the earlier steps.
func TestOutcomeOfAChange(t *testing.T) {
	r := newRig(t, Options{})
	for err, want := range map[error]Outcome{
		engine.ErrClosed:                   OutcomeUnknown,
		engine.ErrUnavailable:              OutcomeUnknown,
		engine.ErrTopicExists:              NoEffect,
		&admit.Refusal{Limit: limitMemory}: NoEffect,
	} {
		c := r.begin()
		require.Equal(t, want, c.Explain(c.Change(func() error { return err }), "").Outcome, err)
	}
}
