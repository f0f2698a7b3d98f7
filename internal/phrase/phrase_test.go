package phrase

import (
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSplit(t *testing.T) {
	err := fmt.Errorf("invalid: %w", Errorf("{delay_ms} of %.9q is %v", "{a}%d", Millis(5)))
	require.EqualError(t, err, `invalid: delay_ms of "{a}%d" is 5`)
	require.Equal(t, Phrase{
		{Text: "100% invalid: "}, {Text: "delay_ms", Field: "delay_ms"}, {Text: ` of "{a}%d" is `},
		{Text: "5", Ms: 5}, {Text: "!"},
	}, Split("100% "+err.Error()+"!", err))

	require.Nil(t, Split("invalid: delay_ms of (hidden) is 5", err))
	require.Nil(t, Split("1 and 2", Errorf("%d and %d", 1, 2)))
	require.Nil(t, Split("delay_ms is 5", errors.New("delay_ms is 5")))
}
