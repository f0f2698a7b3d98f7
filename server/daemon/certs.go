package daemon

import (
	"context"
	"fmt"

	"narad/internal/certs"
	"narad/server/config"
)

// ClientCerts loads the certificate for HTTPS, or returns nil if there is none. Unlike the
// cluster's, it must be valid: no client could reach the node to find out what is wrong.
func ClientCerts(h config.HTTP) (*certs.Reloader, error) {
	if h.TLSCertFile == "" {
		return nil, nil
	}
	r, err := certs.LoadValid(certs.Files{Cert: h.TLSCertFile, Key: h.TLSKeyFile})
	if err != nil {
		return nil, fmt.Errorf("cannot serve HTTPS: %w", err)
	}
	return r, nil
}

func (n *daemon) loadClientCerts() (err error) {
	n.clientCerts, err = ClientCerts(n.config.HTTP)
	if n.clientCerts != nil {
		n.watch(n.clientCerts)
	}
	return err
}

// watch reloads certificates until the node stops.
func (n *daemon) watch(r *certs.Reloader) {
	ctx, stop := context.WithCancel(context.Background())
	go r.Watch(ctx, n.logger)
	n.onStop(stop)
}

// PeerCerts loads the certificate for the cluster port, or returns nil if there is none.
func PeerCerts(c *config.Loaded) (*certs.Reloader, error) {
	s := c.Security
	if s.TLSCertFile == "" || c.Cluster.SingleNode() {
		return nil, nil
	}
	r, err := certs.Load(certs.Files{Cert: s.TLSCertFile, Key: s.TLSKeyFile, CA: s.TLSCAFile})
	if err != nil || !s.TLSOptional {
		return r, err
	}
	// Peers without certificates would accept a bad one. A rolling restart would then go on until
	// the last of them is gone, and no two nodes can connect.
	if err := r.Current().VerifyOwn(); err != nil {
		return nil, fmt.Errorf("nodes that trust %s would refuse the certificate %s: %w",
			s.TLSCAFile, s.TLSCertFile, err)
	}
	return r, nil
}
