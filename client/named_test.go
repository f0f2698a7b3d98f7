package client

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// An action goes on for as long as the server gets further, with the names that are not done.
func TestActionRetriesWhatIsLeft(t *testing.T) {
	const (
		notReached = `{"status":503,"code":"not_reached","outcome":"no_effect"}`
		unsaved    = `{"status":503,"code":"change_uncertain","outcome":"unknown"}`
		leased     = `{"status":409,"code":"message_leased","outcome":"no_effect"}`
		gone       = `{"status":410,"code":"message_gone","outcome":"no_effect"}`
	)
	script := []string{`{"status":204},` + notReached, notReached, notReached, unsaved, gone}
	respond := func(request) reply {
		results := script[0] + "," + leased
		script = script[1:]
		return reply{status: 200, body: `{"results":[` + results + `]}`}
	}
	virtual(t, threeNodes, Options{Attempts: 2}, respond, func(t *testing.T, c *Client, _ *transport) {
		results := c.DeleteMessages(t.Context(), "t", []string{"a", "b", "c"}, ActionOptions{})
		require.NoError(t, results[0])
		require.ErrorIs(t, results[1], ErrMessageGone)
		require.False(t, results[1].(*Error).NotDone(), "the unconfirmed attempt may have deleted it")
		require.ErrorIs(t, results[2], ErrLeased)
		require.True(t, results[2].(*Error).NotDone())
	})
}

func TestEmptyFilterSelectsNothing(t *testing.T) {
	respond := func(request) reply { return reply{status: 200, body: `{"messages":[]}`} }
	virtual(t, threeNodes, Options{}, respond, func(t *testing.T, c *Client, _ *transport) {
		delayed := MessageFilter{States: []State{StateDelayed}}
		for _, f := range []MessageFilter{
			{}, {Key: []byte{}}, {All: true, ID: "a"}, delayed.WithID(""), delayed.WithKey(nil),
		} {
			_, err := c.ActOnFilter(t.Context(), ActionDelete, "t", f, ActionOptions{})
			require.ErrorIs(t, err, ErrBadRequest, "%+v", f)
		}
		for _, f := range []MessageFilter{{All: true}, delayed.WithID("a")} {
			_, err := c.ActOnFilter(t.Context(), ActionDelete, "t", f, ActionOptions{})
			require.NoError(t, err)
		}
	})
}
