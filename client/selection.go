package client

import (
	"context"
	"errors"
)

// Selection is a fixed set of messages for [Client.Act], so that a user can confirm their number.
type Selection struct {
	Topic string
	Names []string // in the order of a list
	// Unavailable and UnknownErrors say what it may lack, as in a [MessagePage].
	Unavailable   []UnavailablePartition
	UnknownErrors int
}

// Add appends the next page of a list.
func (s *Selection) Add(page MessagePage) {
	for _, m := range page.Messages {
		s.Names = append(s.Names, m.Name)
	}
	s.Unavailable = append(s.Unavailable, page.Unavailable...)
	s.UnknownErrors += page.UnknownErrors
}

// Incomplete returns an error that wraps s.Unavailable, or nil if that is empty.
func (s *Selection) Incomplete() error { return joinUnavailable(s.Unavailable) }

// Select returns the open messages that match f. It needs the read or the consume grant. A
// partition that cannot be asked is no error; see [Selection.Incomplete].
func (c *Client) Select(ctx context.Context, topic string, f MessageFilter) (Selection, error) {
	s := Selection{Topic: topic}
	for o := (PageOptions{Limit: MaxPage}); ; {
		page, err := c.ListMessages(ctx, topic, f, o)
		if err != nil {
			return Selection{}, err
		}
		s.Add(page)
		if o.Token = page.Next; o.Token == "" {
			return s, nil
		}
	}
}

// ActOnFilter is [Client.Select] followed by [Client.Act], and returns how many messages it is
// known to have changed. The error has the first failure other than [ErrMessageGone], and
// [Selection.Incomplete]. After an error the call can be repeated.
func (c *Client) ActOnFilter(
	ctx context.Context, action Action, topic string, f MessageFilter, o ActionOptions,
) (done int, err error) {
	s, err := c.Select(ctx, topic, f)
	if err != nil {
		return 0, err
	}
	for _, result := range c.Act(ctx, action, s, o) {
		if result == nil {
			done++
		} else if err == nil && !errors.Is(result, ErrMessageGone) {
			err = result
		}
	}
	return done, errors.Join(err, s.Incomplete())
}
