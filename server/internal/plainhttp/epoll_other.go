//go:build !linux

package plainhttp

import "errors"

func newEpoll() (poller, error) { return nil, errors.ErrUnsupported }
