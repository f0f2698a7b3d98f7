//go:build !linux

package plainhttp

import "errors"

func newEpoll() (poller, error) { return nil, errors.ErrUnsupported }

func peerOfSocket(int) Peer { return Peer{} }
