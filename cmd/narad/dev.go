package main

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"narad/cmd/narad/internal/config"
	"narad/env/vfs"
)

const (
	devPort     = 7942
	devMinNodes = 3
	devMaxNodes = 9
	// devSecretFile is in the directory of a development cluster, beside those of its nodes.
	devSecretFile = "cluster-secret"
)

// devRun is one run of "server start".
type devRun struct {
	serveRun
	dev   bool
	nodes int
	only  int // the node to run, counted from 1; 0: all

	port int    // of the first node
	dir  string // of the cluster
}

func (a *app) serverStartCommand() *cobra.Command {
	r := devRun{serveRun: serveRun{app: a}}
	cmd := &cobra.Command{
		Use:   "start [--dev [--nodes 3]]",
		Short: "Run a server; with --dev, a development server or cluster",
		Long: `Run a server. With --dev it is a development server: it listens only on a loopback address,
needs no credentials, logs as text, and by default stores its data in ~/.narad/data.

With --nodes it runs a cluster, one process for each node, and stops them together. The nodes serve
on every second port from --port on, and by default store their data below ~/.narad/cluster. If you
kill a node the others go on; the same command with --node brings it back.

` + exitSection,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return r.start(cmd.Flags()) },
	}
	f := cmd.Flags()
	f.BoolVar(&r.dev, "dev", false, "run a development server")
	f.IntVar(&r.nodes, "nodes", 1, "number of development nodes: 1, or 3 to 9")
	f.IntVar(&r.only, "node", 0, "run only this one of the nodes, counted from 1")
	f.BoolVar(&a.supervised, "supervised", false, "stop at the end of standard input")
	f.Lookup("supervised").Hidden = true
	r.commonFlags(f)
	for _, flag := range serveFlags {
		switch flag.name {
		case "port", "data-dir", "log-level", "log-format", "pprof-addr":
			f.String(flag.name, "", flag.usage)
		}
	}
	return cmd
}

func (r *devRun) start(flags *pflag.FlagSet) error {
	r.loopback = r.dev
	switch lone := r.nodes == 1 && r.only == 0; {
	case lone && r.dev:
		return r.run(flags, developmentMode(flags))
	case lone:
		return r.run(flags, config.Sources{})
	}
	if err := r.readClusterFlags(flags); err != nil {
		return err
	}
	if r.only > 0 {
		return r.runNode(flags)
	}
	if _, err := r.secret(); err != nil { // before the nodes, so that all read the same
		return err
	}
	return r.supervise(flags)
}

// developmentMode returns the defaults of the development server. The port for other nodes is the
// value of --port plus one.
func developmentMode(flags *pflag.FlagSet) config.Sources {
	port, err := strconv.Atoi(flags.Lookup("port").Value.String())
	if err != nil || port <= 0 || port >= 65535 {
		port = devPort
	}
	return config.Sources{ModeName: "server start --dev", Mode: map[string]string{
		"http.addr": loopbackAddr(devPort), "cluster.addr": loopbackAddr(port + 1),
		"storage.data_dir": "~/.narad/data", "log.format": "text", "security.enabled": "false",
	}}
}

func loopbackAddr(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }

func (r *devRun) readClusterFlags(flags *pflag.FlagSet) (err error) {
	highest := 65536 - 2*r.nodes
	r.port, err = strconv.Atoi(cmp.Or(flags.Lookup("port").Value.String(), fmt.Sprint(devPort)))
	switch {
	case !r.dev:
		return usagef("--nodes and --node need --dev; a real cluster needs cluster.peers")
	case r.nodes < devMinNodes || r.nodes > devMaxNodes:
		return usagef("--nodes is %d, but a cluster has %d to %d", r.nodes, devMinNodes, devMaxNodes)
	case r.only < 0 || r.only > r.nodes:
		return usagef("--node is %d, but must be 1 to %d", r.only, r.nodes)
	case err != nil || r.port < 1 || r.port > highest:
		return usagef("--port must be 1 to %d for %d nodes", highest, r.nodes)
	case r.only == 0 && (r.print || r.check || flags.Changed("pprof-addr")):
		return usagef("--print-config, --check-config and --pprof-addr concern one node: add --node")
	}
	given := flags.Lookup("data-dir").Value.String()
	r.dir, err = expandHome(cmp.Or(given, os.Getenv("NARAD_DATA_DIR"), "~/.narad/cluster"))
	return err
}

func devName(node int) string { return fmt.Sprintf("node%d", node) }

// portOf returns the HTTP port of a node. Its peers use the next one.
func (r *devRun) portOf(node int) int { return r.port + 2*(node-1) }

// runNode runs one node of the cluster in this process.
func (r *devRun) runNode(flags *pflag.FlagSet) error {
	secret, err := r.secret()
	if err != nil {
		return err
	}
	var peers []string
	for node := 1; node <= r.nodes; node++ {
		peers = append(peers, devName(node)+"@"+loopbackAddr(r.portOf(node)+1))
	}
	from := developmentMode(flags)
	from.Mode["log.level"] = "warn" // the nodes share one terminal
	from.Mode["NARAD_CLUSTER_SECRET"] = secret
	for _, set := range [][2]string{
		{"cluster.node_id", devName(r.only)},
		{"http.addr", loopbackAddr(r.portOf(r.only))},
		{"cluster.addr", loopbackAddr(r.portOf(r.only) + 1)},
		{"cluster.peers", strings.Join(peers, ",")},
		{"storage.data_dir", filepath.Join(r.dir, devName(r.only))},
	} {
		r.fixed = append(r.fixed, config.Flag{Key: set[0], Name: "--nodes", Value: set[1]})
	}
	return r.run(flags, from)
}

// secret returns the secret of the cluster, and makes it at the first start.
func (r *devRun) secret() (string, error) {
	ownFiles()
	dir, err := vfs.OS{}.OpenRoot(r.dir, true)
	if err != nil {
		return "", fmt.Errorf("cannot use the directory %s: %w", r.dir, cause(err))
	}
	defer dir.Close()
	text, err := vfs.ReadFile(dir, devSecretFile, 1<<10)
	if errors.Is(err, fs.ErrNotExist) {
		text = []byte(rand.Text() + rand.Text() + "\n")
		err = vfs.ReplaceFile(dir, devSecretFile, text)
	}
	return strings.TrimSpace(string(text)), err
}
