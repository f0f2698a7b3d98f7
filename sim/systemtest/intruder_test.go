//go:build integration

package systemtest

import (
	"context"
	crand "crypto/rand"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"time"

	"narad/cluster/transport/tcp"
	"narad/internal/certs"
)

// An intruder connects to the peer ports. It must be turned away. It is not recorded as a fault,
// so it excuses nothing that it does to the cluster.

const intruderIP = "10.0.9.9"

// hangUpTime covers the 5 s that a handshake may take.
const hangUpTime = 7 * time.Second

func (r *run) intrude(i int, _ func()) {
	p, from := r.any(), &host{ip: intruderIP}
	c := tcp.Config{Node: "intruder", Secret: clusterSecret}
	own := r.cert
	switch form := (i + int(r.plan.Seed%6)) % 6; {
	case form == 0:
		r.babble(p, from, 1, 1+rand.IntN(4096))
		return
	case form == 1:
		r.babble(p, from, 300, 0) // more than a node lets wait for their handshake
		return
	case form == 2:
		r.knock(p, from, r.withCertificate(c, own), "somebody-else")
		return
	case form == 3 && r.plan.has("mutual-tls"):
		own = newCertificate(must(os.MkdirTemp(r.scratch, "")))
	case form == 4 && r.plan.has("mutual-tls"):
		r.knock(p, from, c, "")
		return
	default:
		c.Secret = "the secret of another cluster"
	}
	r.knock(p, from, r.withCertificate(c, own), "")
}

func (r *run) withCertificate(c tcp.Config, own certificate) tcp.Config {
	if r.plan.has("mutual-tls") {
		c.Certificates = must(certs.Load(certs.Files{Cert: own.file, Key: own.keyFile, CA: r.cert.file}))
	}
	return c
}

// babble opens connections and sends random bytes, or none. The node must close them all.
func (r *run) babble(p *process, from *host, connections, size int) {
	var all sync.WaitGroup
	defer all.Wait()
	for range connections {
		all.Go(func() {
			c, err := r.net.dial(context.Background(), from, p.host.ip+":7943")
			if err != nil {
				return
			}
			defer c.Close()
			noise := make([]byte, size)
			if crand.Read(noise); size > 0 {
				c.Write(noise)
			}
			c.SetDeadline(time.Now().Add(hangUpTime))
			began, serving := r.now(), p.serving.Load()
			_, err = io.Copy(io.Discard, c)
			kept := errors.Is(err, os.ErrDeadlineExceeded) && serving && !p.ending.Load()
			if kept && !r.waive("connection kept", r.cause(p.name, began, []string{"freeze"})) {
				r.violation("%s has kept a connection without a handshake for %v", p.name, hangUpTime)
			}
		})
	}
}

// knock dials with the real transport, repeatedly as a misconfigured node would. It asks for a
// session with the named node, or else for one of Raft's streams.
func (r *run) knock(p *process, from *host, c tcp.Config, node string) {
	c.Dial = func(ctx context.Context, addr string) (net.Conn, error) { return r.net.dial(ctx, from, addr) }
	port := must(tcp.Open(must(r.net.listen(from, intruderIP+":7943")), c))
	defer port.Close()
	for range 3 {
		var conn io.Closer
		var err error
		if addr := p.host.ip + ":7943"; node != "" {
			conn, err = port.Net().Dial(node, addr, realEnv.Now().Add(hangUpTime))
		} else {
			conn, err = port.DialStream(addr, hangUpTime)
		}
		if err == nil {
			conn.Close()
		}
		// Only a listener that has accepted the intruder's proof sends one for it to reject.
		if err == nil || mentions(err, "NARAD_CLUSTER_SECRET") {
			r.violation("%s has admitted an intruder (secret %q, asking for %q): %v", p.name, c.Secret, node, err)
		}
		time.Sleep(700 * time.Millisecond)
	}
}
