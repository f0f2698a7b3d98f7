package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"narad/cluster/metaraft"
	"narad/cluster/transport/tcp"
	"narad/internal/metastore"
	"narad/server/config"
)

// CheckCluster asks the running peers whether a cluster can go on with the configuration c and only
// the given nodes. It fails if all peers that respond refuse the secret or the certificate, or if
// the cluster has another member. It changes nothing and needs no data directory.
//
// A cluster that is new or down must not block its own start or repair. So if no peer responds,
// that is only added to c.Warnings.
func CheckCluster(ctx context.Context, c *config.Loaded, nodes []string) error {
	// The cluster's topics are not known here, so the file must declare all that it refers to.
	if err := checkDeclared(c, &metastore.State{}, true); err != nil {
		return err
	}
	certificates, err := PeerCerts(c)
	if err != nil {
		return err
	}
	if certificates != nil {
		if err := certificates.Current().VerifyOwn(); err != nil {
			return fmt.Errorf("the other nodes would refuse the certificate %s: %w", c.Security.TLSCertFile, err)
		}
	}
	unused, err := net.Listen("tcp", "localhost:0")
	if err != nil {
		return err
	}
	port, err := tcp.Open(unused, portConfig(c, certificates))
	if err != nil {
		return err
	}
	defer port.Close()

	var refusal, silence error
	var members []string
	for _, peer := range c.Cluster.PeerList() {
		known, err := askMembers(ctx, port, peer.Addr)
		switch {
		case err == nil:
			members = append(members, known...)
		case isRefusal(err):
			refusal = err
		default:
			silence = err
		}
	}
	switch {
	case len(members) > 0:
		return checkMembers(members, nodes)
	case refusal != nil:
		return fmt.Errorf("the running nodes would refuse a node with this configuration: %w; "+
			"to change the cluster secret, keep the old one as the previous secret for one rolling restart; "+
			"to add or remove certificates, make them optional for one; "+
			"if a stored secret has been changed already, correct it before any node restarts", refusal)
	case silence != nil:
		c.Warnings = append(c.Warnings, fmt.Sprintf("no peer has responded, so the cluster was not checked: %v", silence))
	}
	return nil
}

// isRefusal reports whether a peer runs, and does not accept this configuration.
func isRefusal(err error) bool {
	op, isOp := errors.AsType[*net.OpError](err)
	isTLSAlert := isOp && op.Op == "remote error" // package tls has no type for it
	return isTLSAlert || tcp.IsMismatch(err)
}

// askMembers asks twice if it must, because only a repeated hang-up shows a mismatch.
func askMembers(ctx context.Context, port *tcp.Port, addr string) ([]string, error) {
	members, err := metaraft.MembersAt(ctx, port.DialStream, addr)
	if err == nil || isRefusal(err) {
		return members, err
	}
	time.Sleep(tcp.HangUpGrace)
	return metaraft.MembersAt(ctx, port.DialStream, addr)
}

func checkMembers(members, nodes []string) error {
	slices.Sort(members)
	extra := slices.DeleteFunc(slices.Compact(members), func(m string) bool { return slices.Contains(nodes, m) })
	if len(extra) == 0 {
		return nil
	}
	var commands []string
	for _, m := range slices.Backward(extra) {
		commands = append(commands, fmt.Sprintf(`"narad cluster decommission %s --wait"`, m))
	}
	return fmt.Errorf("the cluster would be left without %s, whose messages would be stranded: first run %s",
		strings.Join(extra, " and "), strings.Join(commands, " and "))
}
