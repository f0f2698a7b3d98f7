package metaraft

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"
)

// A volume that must not serve again is fenced (V8). This file records that verdict, and asks the
// peers for it at startup.

// lookupWait is how long startup waits for DNS: three name servers at the usual 5 s each.
const lookupWait = 15 * time.Second

// ErrFenced means that the data directory must not serve again: another volume has replaced it, or
// it is a copy of a running one. The verdict is durable, and only [MarkRestored] or [Recover] lifts
// it.
var ErrFenced = errors.New("this data directory is fenced")

func fencedError(reason string) error {
	return fmt.Errorf(
		"%w: %s; its messages are kept, and `narad salvage DIR --all` gets them back; "+
			`see "A fenced volume" in docs/operations/recovery.md`,
		ErrFenced, reason)
}

// fence records the verdict on disk, and returns it as an error.
func (s *Store) fence(reason string) error {
	return errors.Join(fencedError(reason), s.updateVolume(func(v *volume) { v.Fenced = reason }))
}

// stopIfFenced waits for a verdict. It stops the node before recording the verdict, because the
// disk may be stalled.
func (s *Store) stopIfFenced() {
	select {
	case <-s.fenced.ended:
		reason := s.fenced.why().Error()
		s.cancel()
		s.notifyStop(fencedError(reason))
		s.current().fail(s.fence(reason))
	case <-s.closing:
	}
}

// checkFenced asks every known address about this volume before the node serves anything. It
// ignores peers that do not respond, because a node must be able to start without them (AVL-04).
func (s *Store) checkFenced(found *recoveryScan) error {
	if len(found.servers) == 0 {
		return nil
	}
	hello := s.introduction(found.servers, found.replica.state)
	hello.History = found.history()
	addresses := knownAddresses(s.config, found.servers, found.replica.state, s.config.Addr)

	began := time.Now()
	for {
		retryFor, unsupported := s.askPeers(hello, addresses)
		if reason := s.fenced.why(); reason != nil {
			return s.fence(reason.Error())
		}
		if unsupported != nil && ranUnsupported(found.replica.state, s.config.NodeID) {
			return fmt.Errorf("%w; until then, this node can run its former release", unsupported)
		}
		if time.Since(began) >= retryFor {
			return nil
		}
		select {
		case <-time.After(probeTimeout / 4):
		case <-s.config.Cancel:
			return context.Canceled
		}
	}
}

// askPeers is one round of checkFenced. It returns how long a pending verdict is worth waiting for,
// and an error if a peer runs an unsupported release.
func (s *Store) askPeers(hello handshake, addresses []string) (wait time.Duration, unsupported error) {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	waits, errs := make([]time.Duration, len(addresses)), make([]error, len(addresses))
	var calls sync.WaitGroup
	for i, addr := range addresses {
		calls.Go(func() { waits[i], errs[i] = s.askPeer(ctx, hello, addr) })
	}
	calls.Wait()
	return slices.Max(waits), cmp.Or(errs...)
}

// askPeer is askPeers for one address. It fails s.fenced if the peer fences this volume.
func (s *Store) askPeer(
	ctx context.Context, hello handshake, addr string,
) (wait time.Duration, unsupported error) {
	c, err := connect(ctx, s.config, addr, hello)
	if dns, ok := errors.AsType[*net.DNSError](err); ok && dns.IsTimeout {
		return lookupWait, nil
	}
	switch {
	case err != nil:
	case c.peer.From == hello.From: // not this process, which is not accepting connections yet
		s.fenced.fail(errors.New(copyReason(hello.From, addr)))
	case c.peer.Rejection != nil && c.peer.Rejection.Fence:
		s.fenced.fail(c.peer.Rejection)
	case c.peer.isUnsupported():
		return 0, unsupportedPeerError(c.peer)
	case c.peer.Rejection != nil && c.peer.Rejection.Wait:
		s.config.Logger.Warn("metastore: delaying startup", "reason", c.peer.Rejection.Reason)
		return 2 * silenceTimeout, nil
	}
	return 0, nil
}
