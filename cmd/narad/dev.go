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

	"narad/env/vfs"
	"narad/server/config"
)

const (
	devPort      = 7942
	devSQSPort   = 9324
	devDataDir   = "~/.narad/data"
	devLogFormat = "text"
	devMinNodes  = 3
	devMaxNodes  = 9
	// devSecretFile lives in the cluster directory, next to the node directories.
	devSecretFile = "cluster-secret"
)

// devRun is one run of "server start".
type devRun struct {
	serveRun
	dev   bool
	sqs   bool
	nodes int
	only  int // 1-based index of the node to run; 0 runs all

	port    int    // HTTP port of the first node
	sqsPort int    // SQS port of the first node; 0 for none
	dir     string // parent of the nodes' data directories
}

func (a *app) serverStartCommand() *cobra.Command {
	r := devRun{serveRun: serveRun{app: a}}
	cmd := &cobra.Command{
		Use:   "start [--dev [--sqs] [--nodes 3]]",
		Short: "Run a server; with --dev, a development server or cluster",
		Long: `Run a server. With --dev it is a development server: it listens only on a loopback address,
needs no credentials, logs as text, and by default stores its data in ~/.narad/data.

With --sqs it also serves the SQS API, on port 9324. The nodes of a cluster use consecutive ports.

With --nodes it runs a cluster with one process per node, and stops them together. The nodes listen
on every second port starting at --port, and by default store their data under ~/.narad/cluster. If
you kill a node, the others keep running; restart it with the same command plus --node.

` + exitSection,
		Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return r.start(cmd.Flags()) },
	}
	f := cmd.Flags()
	f.BoolVar(&r.dev, "dev", false, "run a development server")
	f.BoolVar(&r.sqs, "sqs", false, "with --dev, also serve the SQS API, on port 9324")
	f.IntVar(&r.nodes, "nodes", 1, "number of development nodes: 1, or 3 to 9")
	f.IntVar(&r.only, "node", 0, "run only this node (1-based)")
	f.BoolVar(&a.supervised, "supervised", false, "stop when standard input is closed")
	f.Lookup("supervised").Hidden = true
	r.addCommonFlags(f)
	for _, flag := range serveFlags {
		switch flag.name {
		case "port", "sqs-addr", "data-dir", "topic-file", "log-level", "log-format", "pprof-addr":
			f.String(flag.name, "", flag.usage)
		}
	}
	showServeDefaults(f, map[string]string{"data-dir": devDataDir, "log-format": devLogFormat})
	return cmd
}

// start runs a single server, one node of a development cluster, or the supervisor of all its
// nodes.
func (r *devRun) start(flags *pflag.FlagSet) error {
	r.loopback = r.dev
	singleNode := r.nodes == 1 && r.only == 0
	switch {
	case r.sqs && !r.dev:
		return usagef("--sqs needs --dev; any other server needs --sqs-addr")
	case singleNode && r.dev:
		return r.run(flags, r.developmentMode(flags))
	case singleNode:
		return r.runDefault(flags)
	}

	if err := r.readClusterFlags(flags); err != nil {
		return err
	}
	if r.only > 0 {
		return r.runNode(flags)
	}
	if _, err := r.secret(); err != nil { // report a bad directory once, not per node
		return err
	}
	return r.supervise(flags)
}

// developmentMode returns the development server's defaults. The cluster port is --port plus one.
func (r *devRun) developmentMode(flags *pflag.FlagSet) config.Sources {
	port, err := strconv.Atoi(flags.Lookup("port").Value.String())
	if err != nil || port <= 0 || port >= 65535 {
		port = devPort
	}
	mode := map[string]string{
		"http.addr": loopbackAddr(devPort), "cluster.addr": loopbackAddr(port + 1),
		"storage.data_dir": devDataDir, "log.format": devLogFormat, "security.enabled": "false",
	}
	if r.sqs {
		mode["sqs.addr"] = loopbackAddr(devSQSPort)
	}
	return config.Sources{ModeName: "server start --dev", Mode: mode, Development: true}
}

// envDev opens "serve" for development. It is a variable because some CI systems cannot change the
// command of a service container.
const envDev = "NARAD_DEV"

// containerMode returns the defaults that envDev and the image select. The image listens on all
// interfaces, because a container's loopback address cannot be published. These are defaults rather
// than variables of the image, so that a configuration file overrides them.
func containerMode() (config.Sources, error) {
	on, err := strconv.ParseBool(cmp.Or(os.Getenv(envDev), "false"))
	if err != nil {
		return config.Sources{}, usagef("%s is %q, but must be true or false", envDev, os.Getenv(envDev))
	}
	from := config.Sources{ModeName: "the image", Mode: map[string]string{}, Development: on}
	sqsAddr := loopbackAddr(devSQSPort)
	if inImage() {
		from.Mode["http.addr"], sqsAddr = fmt.Sprint(":", devPort), fmt.Sprint(":", devSQSPort)
	}
	if on {
		from.ModeName = envDev
		from.Mode["security.enabled"], from.Mode["log.format"] = "false", devLogFormat
		from.Mode["sqs.addr"] = sqsAddr
	}
	return from, nil
}

func loopbackAddr(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }

// readClusterFlags validates the flags of a development cluster, and sets its ports and r.dir.
func (r *devRun) readClusterFlags(flags *pflag.FlagSet) (err error) {
	highest := 65536 - 2*r.nodes // each node takes two ports
	r.port, err = strconv.Atoi(cmp.Or(flags.Lookup("port").Value.String(), fmt.Sprint(devPort)))
	hasNodeFlags := r.print || r.check || flags.Changed("pprof-addr")
	switch {
	case !r.dev:
		return usagef("--nodes and --node need --dev; a real cluster needs cluster.peers")
	case r.nodes < devMinNodes || r.nodes > devMaxNodes:
		return usagef("--nodes is %d, but a cluster has %d to %d", r.nodes, devMinNodes, devMaxNodes)
	case r.only < 0 || r.only > r.nodes:
		return usagef("--node is %d, but must be 1 to %d", r.only, r.nodes)
	case err != nil || r.port < 1 || r.port > highest:
		return usagef("--port must be 1 to %d for %d nodes", highest, r.nodes)
	case r.only == 0 && hasNodeFlags:
		return usagef("--print-config, --check-config and --pprof-addr apply to one node: add --node")
	}

	if r.sqs {
		r.sqsPort = devSQSPort
	}
	if addr := flags.Lookup("sqs-addr").Value.String(); addr != "" {
		port, isLoopback := strings.CutPrefix(addr, "127.0.0.1:")
		r.sqsPort, err = strconv.Atoi(port)
		if !isLoopback || err != nil || r.sqsPort < 1 || r.sqsPort+r.nodes > 65536 {
			return usagef("--sqs-addr must be 127.0.0.1 with a port of 1 to %d for %d nodes",
				65536-r.nodes, r.nodes)
		}
	}

	given := flags.Lookup("data-dir").Value.String()
	variable, isSet := os.LookupEnv("NARAD_DATA_DIR")
	if isSet && given == "" && variable == "" {
		return usagef("NARAD_DATA_DIR is empty")
	}
	r.dir, err = expandHome(cmp.Or(given, variable, "~/.narad/cluster"))
	return err
}

func devName(node int) string { return fmt.Sprintf("node%d", node) }

// portOf returns a node's HTTP port. Its cluster port is the next one.
func (r *devRun) portOf(node int) int { return r.port + 2*(node-1) }

// sqsAddrOf returns the address of a node's SQS listener, or "" if it has none.
func (r *devRun) sqsAddrOf(node int) string {
	if r.sqsPort == 0 {
		return ""
	}
	return loopbackAddr(r.sqsPort + node - 1)
}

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

	from := r.developmentMode(flags)
	from.Mode["log.level"] = "warn" // the nodes share one terminal
	from.Mode["NARAD_CLUSTER_SECRET"] = secret
	for _, set := range []struct{ key, value string }{
		{"cluster.node_id", devName(r.only)},
		{"http.addr", loopbackAddr(r.portOf(r.only))},
		{"cluster.addr", loopbackAddr(r.portOf(r.only) + 1)},
		{"sqs.addr", r.sqsAddrOf(r.only)},
		{"cluster.peers", strings.Join(peers, ",")},
		{"storage.data_dir", filepath.Join(r.dir, devName(r.only))},
	} {
		r.fixed = append(r.fixed, config.Flag{Key: set.key, Name: "--nodes", Value: set.value})
	}
	return r.run(flags, from)
}

// secret returns the cluster secret, creating it on first use.
func (r *devRun) secret() (string, error) {
	restrictUmask()
	dir, err := vfs.OS{}.OpenRoot(r.dir, true)
	if err != nil {
		return "", fmt.Errorf("cannot use the directory %s: %w", r.dir, cause(err))
	}
	defer dir.Close()
	text, err := vfs.ReadFile(dir, devSecretFile, 1<<10)
	if errors.Is(err, fs.ErrNotExist) {
		if err := createDevSecret(r.dir); err != nil {
			return "", err
		}
		// Read it back, because another node may have created it first.
		text, err = vfs.ReadFile(dir, devSecretFile, 1<<10)
	}
	return strings.TrimSpace(string(text)), err
}

// createDevSecret creates the secret file in dir, unless another node does so first. It links a
// complete file into place because a link, unlike a rename, never replaces a secret in use.
func createDevSecret(dir string) error {
	f, err := os.CreateTemp(dir, devSecretFile+".*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	_, err = f.WriteString(rand.Text() + rand.Text() + "\n")
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}

	path := filepath.Join(dir, devSecretFile)
	if err := os.Link(f.Name(), path); err == nil || errors.Is(err, fs.ErrExist) {
		return nil
	}
	return os.Rename(f.Name(), path) // the file system has no hard links
}
