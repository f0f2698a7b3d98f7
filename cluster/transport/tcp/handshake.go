package tcp

import (
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"io"
	"slices"
)

const (
	proofSize   = sha256.Size
	exportLabel = "EXPORTER-narad-cluster-auth-v1"

	diallerRole  = "dialler"
	listenerRole = "listener"
)

// purpose selects which of a port's services a connection is for.
type purpose byte

const (
	forCalls purpose = iota
	forStreams
	purposes
)

// The listener's verdicts.
const (
	admitted byte = iota
	otherNode
	notServing
)

// mismatch is a failure that the operator can fix in the configuration.
type mismatch string

func (m mismatch) Error() string { return string(m) }

// IsMismatch reports whether a dial has failed because the two nodes are configured differently.
func IsMismatch(err error) bool {
	_, is := errors.AsType[mismatch](err)
	return is
}

const (
	errWrongSecret mismatch = "the peer does not have this node's NARAD_CLUSTER_SECRET"
	errHungUp      mismatch = "the peer hung up; its cluster secret may differ from this node's"
	errOtherNode   mismatch = "a node with a different name is listening at this address"
)

var (
	errNotServing  = errors.New("the node is starting or stopping")
	errClosedEarly = errors.New("connection closed by the peer")
)

// sessionKey completes the TLS handshake and returns a key that only the two ends know.
func (c *conn) sessionKey() ([]byte, error) {
	if err := c.Handshake(); err != nil {
		return nil, err
	}
	state := c.ConnectionState()
	return state.ExportKeyingMaterial(exportLabel, nil, proofSize)
}

// proof shows knowledge of a secret, for one role in one TLS session.
func proof(secret, role string, sessionKey []byte) []byte {
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write([]byte(role))
	mac.Write(sessionKey)
	return mac.Sum(nil)
}

// matchProof returns the local secret that one of the proofs was made with.
func (p *Port) matchProof(proofs []byte, role string, sessionKey []byte) (secret string, ok bool) {
	for _, secret := range p.secrets {
		for given := range slices.Chunk(proofs, proofSize) {
			if hmac.Equal(given, proof(secret, role, sessionKey)) {
				return secret, true
			}
		}
	}
	return "", false
}

// clientHello returns the dialler's first message. An empty wanted name matches any node.
func (p *Port) clientHello(sessionKey []byte, use purpose, wanted string) []byte {
	return slices.Concat(
		proof(p.secrets[0], diallerRole, sessionKey),
		proof(p.secrets[1], diallerRole, sessionKey),
		[]byte{byte(use), byte(len(p.config.Node)), byte(len(wanted))},
		[]byte(p.config.Node), []byte(wanted))
}

// clientHandshake runs the dialler's side of the handshake.
func (p *Port) clientHandshake(c *conn, use purpose) error {
	key, err := c.sessionKey()
	if err != nil {
		return err
	}
	if _, err := c.Write(p.clientHello(key, use, c.peer)); err != nil {
		return err
	}
	reply, err := c.readFull(proofSize + 1)
	if errors.Is(err, io.EOF) {
		return errClosedEarly
	}
	if err != nil {
		return err
	}
	if _, ok := p.matchProof(reply[:proofSize], listenerRole, key); !ok {
		return errWrongSecret
	}
	switch reply[proofSize] {
	case admitted:
		return nil
	case otherNode:
		return errOtherNode
	}
	return errNotServing
}

// serverHandshake runs the listener's side of the handshake. It returns the service for the
// connection, or nil if it rejected an authenticated member.
func (p *Port) serverHandshake(c *conn) (*service, error) {
	key, err := c.sessionKey()
	if err != nil {
		return nil, err
	}
	proofs, err := c.readFull(len(p.secrets) * proofSize)
	if err != nil {
		return nil, err
	}
	secret, ok := p.matchProof(proofs, diallerRole, key)
	if !ok {
		return nil, errWrongSecret
	}

	// The rest of the hello is read only from a dialler that has the secret.
	head, err := c.readFull(3)
	if err != nil {
		return nil, err
	}
	use := purpose(head[0])
	peerLen, wantedLen := int(head[1]), int(head[2])
	names, err := c.readFull(peerLen + wantedLen)
	if err != nil {
		return nil, err
	}
	c.peer = string(names[:peerLen])
	s, verdict := p.checkHandshake(use, string(names[peerLen:]))
	_, err = c.Write(append(proof(secret, listenerRole, key), verdict))
	return s, err
}

// checkHandshake decides whether to admit a dialler that has proved the secret.
func (p *Port) checkHandshake(use purpose, wanted string) (_ *service, verdict byte) {
	switch {
	case wanted != "" && wanted != p.config.Node:
		return nil, otherNode
	case use >= purposes || !p.services[use].serving():
		return nil, notServing
	}
	return p.services[use], admitted
}

func (c *conn) readFull(n int) ([]byte, error) {
	b := make([]byte, n)
	_, err := io.ReadFull(c, b)
	return b, err
}
