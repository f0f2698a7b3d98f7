package phrase

import (
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOf(t *testing.T) {
	err := fmt.Errorf("invalid: %w", Errorf("{delay_ms} of %.9q is %v", "{a}%d", Millis(5)))
	require.EqualError(t, err, `invalid: delay_ms of "{a}%d" is 5`)
	require.Equal(t, Phrase{
		{Text: "100% invalid: "}, {Text: "delay_ms", Field: "delay_ms"}, {Text: ` of "{a}%d" is `},
		{Text: "5", Ms: 5}, {Text: "!"},
	}, Of("100% "+err.Error()+"!", err))

	require.Equal(t, Phrase{{Text: "something else"}}, Of("something else", err))
	require.True(t, Of("1 and 2", Errorf("%d and %d", 1, 2)).IsPlain())
	require.True(t, Of("delay_ms is 5", errors.New("delay_ms is 5")).IsPlain())
}

func TestNamesAreHiddenUntilRevealed(t *testing.T) {
	errConflict := errors.New("conflict")
	inner := Errorf("%w: mine feeds %v.", errConflict, Topics([]string{"ours", "theirs"}))
	err := fmt.Errorf("attach: %w", Errorf("%w Use {force}", inner))
	require.ErrorIs(t, err, errConflict)
	require.EqualError(t, err, "attach: conflict: mine feeds (hidden), (hidden). Use force")

	all := func(string) bool { return true }
	revealed := Of(err.Error(), err).Reveal(func(topic string) bool { return topic == "ours" })
	want := Phrase{{Text: "attach: conflict: mine feeds ours, (hidden). Use "}, Field("force")[0]}
	require.Equal(t, want, revealed)
	require.Equal(t, want, revealed.Reveal(all))

	flattened := errors.New(err.Error())
	require.NotContains(t, Of(flattened.Error(), flattened).Reveal(all).String(), "ours")
}
