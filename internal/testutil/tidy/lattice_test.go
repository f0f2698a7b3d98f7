package tidy

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// lattice defines the allowed imports within the module. "a, b < c, d # why" lets c and d import a,
// b and anything that those may import; the reason explains why nothing else is allowed. Packages
// on the right of one line must not import each other. Tests may import anything. Every package
// must be listed, and planned ones may be.
const lattice = `
NONE < env/vfs # a disk has no clock and no tasks, so it can be simulated below both
NONE < internal/fifo, internal/minheap, internal/treemap, internal/base, internal/invariant # generic containers, identifiers and assertions
env/vfs, internal/base < internal/statefile # formats of small files
env/vfs < internal/openfiles # descriptors are counted regardless of content
env/vfs < internal/zeroed # every log tells a torn write from corruption by the same sign
internal/base < internal/record # formats are fuzzed and read without an environment
NONE < env/workers # it runs any function
env/vfs, env/workers < env # the seam between the queue and the OS or simulator
env/vfs < env/vfs/vfstest # a conformance suite depends on no implementation
env < env/envtest # a conformance suite depends on no implementation

env, internal/record, internal/invariant, internal/zeroed < wal, segment # each log owns its files; siblings meet in dispatch and engine only
env, internal/record, internal/invariant, internal/zeroed, internal/minheap < inflight, committer # leases and offsets are tested separately; siblings meet in engine only
env < internal/pace # every rate limit shares it
inflight, internal/pace, internal/minheap < engine/ledger # it decides what is due, and never reads a message
NONE < internal/phrase # any layer can name the fields in its errors
NONE < internal/cron # occurrences depend only on an expression and a zone
env, internal/base, internal/cron, internal/phrase, internal/treemap < internal/metastore # metadata is independent of message storage
env, internal/invariant, internal/fifo < engine/waitqueue # waiters depend only on tasks and clocks
env, internal/statefile < engine/age # message ages depend only on clocks, and the file that remembers them
internal/pace < server/internal/admit # it counts units, whatever the resource
server/internal/admit < server/broker/schema # documents and messages are plain bytes
NONE < internal/secretbox, server/broker/auth/sigv4 # cryptography knows no users or remotes
internal/metastore, server/internal/admit, internal/secretbox, server/broker/auth/sigv4 < server/broker/auth # users and grants are independent of HTTP
internal/metastore < internal/metastore/metastoretest # a conformance suite depends on no implementation
wal, segment, internal/statefile, internal/fifo < engine/dispatch # it is unaware of topics, so a destination can be remote
wal, segment, engine/ledger, committer, internal/metastore, engine/waitqueue < engine/event # the engine's parts report without importing it
engine/event, engine/age, internal/statefile < engine/topicdir # directories follow the metastore, not requests
engine/topicdir < cluster/metaraft # uses real goroutines, sockets and clocks, so only binaries link it
engine/event < engine/schedule # it decides what is due, and leaves partitions and clocks to its host
internal/statefile < engine/ending # a set of offsets knows no partition
inflight, engine/dispatch < engine/internal/entry # formats are fuzzed without an engine
engine/schedule, engine/age, engine/internal/entry, engine/ending < engine/private # the engine shares these types with the cluster, not with applications
engine/private < engine/routing # the engine and the cluster meet through its interfaces
env < engine/internal/task # it runs any work
engine/private < engine/space # it counts bytes, whoever writes them
internal/pace, engine/routing < engine/internal/permit # the protocol is tested without partitions or a network
engine/age, engine/routing < engine/internal/skew # clocks are compared without partitions
engine/internal/skew, engine/internal/task, engine/internal/permit, engine/space, engine/routing, engine/topicdir, internal/openfiles < engine/internal/partition # it sees its node only through Host
engine/internal/partition < engine # it runs inside the simulator: no socket, no simulator, no HTTP

segment < cluster/transport/wire # peer messages are fuzzed without an environment
env, cluster/transport/wire < cluster/transport/rpc # it uses no socket, so the simulator runs it
NONE < internal/rawsock # two system calls
NONE < internal/textfile # every program reads text by the same rules
internal/textfile < internal/certs # any TLS listener or dialler can reload its files
env, internal/rawsock, internal/certs < cluster/transport/tcp # the simulator replaces only this layer of the transport
wal, cluster/transport/rpc < cluster/group # its entries are opaque, so it knows neither the engine nor the metastore
engine, cluster/transport/rpc < cluster/consume, cluster/fanout # they need only the engine and RPCs
cluster/fanout, internal/secretbox < cluster/remote # it uses no socket, so the simulator runs it
cluster/remote < cluster/remote/https # sockets to other clusters; only binaries link it
engine, cluster/transport/rpc < cluster/internal/relay # every forwarded call maps its errors alike
cluster/internal/relay < cluster/operator # it knows its node only through an interface
cluster/consume, cluster/group, cluster/operator < cluster # membership sits above the engine and below HTTP
cluster < cluster/move # a member serves without knowing how partitions move
cluster/move, cluster/remote < cluster/node # one assembly of a broker, for the binary and the simulator

internal/rawsock, env/workers < server/internal/plainhttp # a faster net/http, unaware of queues
NONE < internal/frames # both ends of the HTTP API use the format
cluster < cluster/health # the API, the CLI, the console and the log share its words
cluster/node, server/broker/schema, server/broker/auth, cluster/health < server/broker # its rules hold for every protocol, so it knows none
server/broker < server/broker/brokertest # a conformance suite depends on no front
server/broker, internal/certs, server/internal/plainhttp < server/internal/httpfront # every HTTP front has the same listener and limits
internal/metastore < server/declare/terms # the CLI and declared topics share its words
engine < server/internal/sqsqueue # a queue is a topic, whichever protocol creates it
server/declare/terms < server/declare/flagtext # all programs read their flags alike
server/broker, server/internal/sqsqueue, server/declare/terms, internal/textfile < server/declare # a request and a starting node apply a file alike
server/internal/httpfront, internal/frames, server/declare < server # production links no simulator
server/internal/httpfront, server/internal/sqsqueue < server/sqs # fronts share the broker, not each other's code
NONE < server/conformance # black-box tests share no code with the server
internal/frames, internal/textfile, env/workers < client # it shares only formats and plumbing with the server
NONE < internal/webstyle # a style sheet is independent of the pages
cluster/node, cluster/health < server/observe/eventlog # it words events, and counts nothing
server/broker, internal/certs < server/observe/metrics # the engine and the broker do not know their listeners
server/observe/metrics, internal/webstyle < server/observe/console # no series depends on the console
server/observe/metrics < server/observe/tracing # only it links the trace exporter
server/observe/eventlog, server/observe/console, server/observe/tracing < server/observe # it only connects them
NONE < internal/version # all binaries report their build in the same way
internal/textfile, server/declare/terms < server/config # configuration is validated before anything starts
engine/topicdir, engine/ending < server/offline/inspect # it reads files without running a broker
server/offline/inspect < server/offline/repair # inspect itself changes nothing
engine, cluster/group < server/offline/salvage # it only reads their formats, and does not know where the messages go
server, server/sqs, server/config, server/observe, cluster/metaraft, cluster/transport/tcp, server/offline/salvage, cluster/remote/https < server/daemon # the server does not depend on the CLI
NONE < sim/systemtest # it has only tests, so no binary links the simulator through it
client < cmd/narad/worker # it has no lease logic of its own
client < cmd/internal/login # both programs that reach a server take the same settings
client < server/backup/messagefile # a file holds what any client can list and produce
server/backup/messagefile, server/broker, server/declare/terms < server/backup # it is a client, which shares only rules with the server
cmd/internal/login, server/backup, cmd/narad/worker, server/offline/repair, server/daemon, server/declare/flagtext, internal/version < cmd/narad # the shipped binary contains no simulator

env/vfs < sim/disk # a simulated disk is only a disk
sim/disk < sim/recorder # it mirrors real file operations, whoever issues them
NONE < sim/point, sim/internal/spell # they hold only names
env, sim/disk, sim/point, sim/internal/spell < sim # the kernel knows no engine, so it cannot favour one
sim < sim/shrink # the kernel's tools know no engine
sim/shrink < sim/storetest # other people's tests import it, and must not build an engine
internal/metastore, sim < sim/quorum # the Raft model knows no engine
cluster/node, sim/quorum < sim/simcluster # a test cluster includes no checker
internal/textfile < sim/history # it judges any deployment, so it knows neither the engine nor the simulator
sim, sim/history < sim/cost # it knows no design
engine, sim/cost, server/declare/flagtext < sim/scenario # the language runs nothing
internal/base < sim/model # the reference queue shares only names with the real one
cluster/node, sim, sim/model, sim/history < sim/check # checkers see the engine through its events and its disk
server, server/sqs, sim, sim/model < sim/fronts # it translates calls, whichever workload makes them
engine, sim < sim/plan # a plan is data, and runs nothing
sim/plan, sim/quorum, sim/scenario, sim/check, sim/shrink, sim/fronts < sim/workload # production never imports workloads
engine, sim/model, sim/recorder < fuzz/internal/realfs # it runs engines on real files, without workloads
NONE < sim/faultdisk, internal/testutil/testcluster # they work with any process
client, sim/history < sim/traffic # it records only what a client is told
sim/traffic, sim/faultdisk, internal/testutil/testcluster < sim/torture # it treats the server as a black box
sim/traffic, cluster/health < sim/live # it knows only what a client is told
sim/disk, sim/faultdisk < sim/crash # it treats the program under test as a black box
client < sim/crash/serve # it treats the server as a black box
client < deploy/test/app # it is an application
client < docs/examples/worker # an example uses only the supported API
sim/workload < sim/campaign # a run does not know whether it is one of many, or is being shrunk
sim/campaign, sim/crash, internal/webstyle < sim/report # no run depends on its report
internal/webstyle < sim/mutants # mutants are edits of the source text, built as overlays
NONE < sim/mutants/probe # any instrumented package may import it
sim/report, sim/mutants, sim/torture, sim/live, cmd/internal/login, internal/version < cmd/narad-sim # the simulator binary contains no daemon

env/vfs, internal/webstyle < bench/report # it renders results regardless of their subject
segment, internal/statefile < bench/internal/tap # it counts file operations, whoever issues them
engine, bench/report, bench/internal/tap, internal/testutil/testcluster < bench/load # it drives the engine, or any server over HTTP
bench/load < bench # it measures the engine without HTTP
bench/load, client < bench/compare, bench/width # they treat every server as a black box
NONE < bench/volume # it is a disk for any system
bench, bench/compare, bench/volume, bench/width, server/declare/flagtext, internal/version < cmd/narad-bench # it shares no code with the server that it starts
engine < fuzz # cross-package targets, without HTTP
NONE < server/sqs/clienttest # it has only tests, which treat the server as a black box
NONE < server/compattest # it has only tests
NONE < deploy/test # it has only tests, which treat the server as a black box
internal/invariant < internal/testutil/testsize # only tests import it
engine, sim, internal/testutil/testsize < sim/enginetest # only tests import it, and it stands in for the cluster
internal/frames < internal/testutil/testframes # only tests import it
NONE < internal/testutil/docgen # only tests import it
NONE < docs/site # it reads only pages
NONE < docs # its tests run the commands in the pages
NONE < internal/testutil/tidy # it reads source files
`

// outside lists the packages that may use the operating system's files, processes or sockets:
// "packages # why".
const outside = `
env/vfs # the real file system
server, client, server/internal/httpfront, server/sqs, server/internal/plainhttp, server/conformance # HTTP
server/broker # wraps the listeners that fronts hand it; see TestBrokerKnowsNoHTTP
server/broker/schema # net/url decodes references; nothing is opened
cluster/metaraft # bbolt files and sockets
server/broker/auth/sigv4 # reads the headers of requests; nothing is opened
internal/certs # reads PEM files
internal/cron # reads the time zones of the system, as package time would
internal/textfile # reads the files that users name
internal/rawsock # reads and writes sockets
cluster/remote/https, cluster/transport/tcp # sockets to other clusters and nodes
cmd # flags, signals, sockets
server/config, server/daemon # the process: its environment, files, signals and listeners
server/backup # its files are those that users name, on any machine
server/offline/inspect # its reports name real paths
server/offline/repair # it works from those reports
server/observe/metrics, server/observe/console, server/observe/tracing # serve pages, measure the disk, send traces
bench, bench/report, bench/load, bench/compare, bench/volume, bench/width # measure real disks, processes and sockets
sim # prints stacks when a run is stuck
sim/fronts # calls HTTP handlers; nothing is opened
sim/mutants # builds and runs mutated binaries
sim/mutants/probe # reports to the process that started it
sim/disk # Export writes an image to a real directory
sim/faultdisk # mounts a file system
internal/testutil/testcluster, sim/torture, sim/crash, sim/crash/serve, deploy/test/app # start, load and kill processes
sim/live # runs the commands of its user
internal/testutil/testframes # edits HTTP headers
internal/testutil/testsize # reads the environment
internal/testutil/docgen, docs/site # read and write pages
sim/storetest # stands in for package os, and so needs its flags and error types
`

type layer struct {
	below  []string
	reason string
}

// readLattice returns, for each package, its allowed imports and the reason for the limit.
func readLattice(text string) (map[string]layer, error) {
	layers := map[string]layer{}
	for line := range strings.Lines(text) {
		if line = strings.TrimSpace(line); line == "" {
			continue
		}
		order, reason, hasReason := strings.Cut(line, "#")
		lower, upper, hasOrder := strings.Cut(order, "<")
		if !hasReason || !hasOrder || strings.TrimSpace(reason) == "" {
			return nil, fmt.Errorf("%q is not of the form a < b # why", line)
		}
		var below []string
		for _, name := range splitNames(lower) {
			if name == "NONE" {
				continue
			}
			known, ok := layers[name]
			if !ok {
				return nil, fmt.Errorf("%q: %s has no line of its own above", line, name)
			}
			below = append(append(below, name), known.below...)
		}
		for _, name := range splitNames(upper) {
			if _, again := layers[name]; again {
				return nil, fmt.Errorf("%q: %s is placed twice", line, name)
			}
			layers[name] = layer{below: below, reason: strings.TrimSpace(reason)}
		}
	}
	return layers, nil
}

func splitNames(list string) []string {
	names := strings.Split(list, ",")
	for i := range names {
		names[i] = strings.TrimSpace(names[i])
	}
	return names
}

// imports returns the import paths of a file.
func imports(f *file) []string {
	var found []string
	for _, spec := range f.ast.Imports {
		p, err := strconv.Unquote(spec.Path.Value)
		if err != nil {
			panic(err) // impossible: the parser has accepted it
		}
		found = append(found, p)
	}
	return found
}

func keepsLattice(m *module) (broken []string) {
	layers, err := readLattice(lattice)
	if err != nil {
		return []string{err.Error()}
	}
	names, _ := m.packages()
	for _, name := range names {
		if _, ok := layers[name]; !ok {
			broken = append(broken, fmt.Sprintf("package %s is not in the lattice: add it to lattice_test.go", name))
		}
	}
	for _, f := range m.production() {
		layer, ok := layers[f.pkg()]
		for _, p := range imports(f) {
			dep, ours := strings.CutPrefix(p, modulePath+"/")
			if !ok || !ours || slices.Contains(layer.below, dep) {
				continue
			}
			broken = append(broken, fmt.Sprintf("%s: %s may not import %s: %s (it may import: %s)",
				f.path, f.pkg(), dep, layer.reason, strings.Join(slices.Compact(slices.Sorted(slices.Values(layer.below))), ", ")))
		}
	}
	return broken
}

func staysInside(m *module) (broken []string) {
	allowed := map[string]bool{}
	for line := range strings.Lines(outside) {
		names, _, _ := strings.Cut(line, "#")
		for _, name := range splitNames(names) {
			allowed[name] = true
		}
	}
	for _, f := range m.production() {
		if top, _, _ := strings.Cut(f.pkg(), "/"); allowed[f.pkg()] || top == "cmd" && allowed["cmd"] {
			continue
		}
		for _, p := range imports(f) {
			if top, _, _ := strings.Cut(p, "/"); top == "os" || top == "net" {
				broken = append(broken, fmt.Sprintf("%s: %s may not import %q: files are reached through vfs, "+
					"everything else of the world through env, sockets in server and cmd", f.path, f.pkg(), p))
			}
		}
	}
	return broken
}

func TestLattice(t *testing.T) { hold(t, keepsLattice) }
func TestOutside(t *testing.T) { hold(t, staysInside) }

// The broker may import net for its connection limits, but no protocol.
func TestBrokerKnowsNoHTTP(t *testing.T) {
	hold(t, func(m *module) (broken []string) {
		for _, f := range m.production() {
			// Signatures are defined over HTTP requests, whichever front verifies them.
			inBroker := strings.HasPrefix(f.pkg(), "server/broker") && !strings.HasSuffix(f.pkg(), "/sigv4")
			if inBroker && slices.Contains(imports(f), "net/http") {
				broken = append(broken, f.path+" imports net/http: that belongs in a front")
			}
		}
		return broken
	})
}

// The AWS SDK is the oracle and the client of tests. No binary links it.
func avoidsSDK(m *module) (broken []string) {
	for _, f := range m.production() {
		for _, p := range imports(f) {
			if strings.HasPrefix(p, "github.com/aws/") {
				broken = append(broken, f.path+" imports "+p+": only tests may use the AWS SDK")
			}
		}
	}
	return broken
}

func TestOnlyTestsUseTheAWSSDK(t *testing.T) {
	hold(t, avoidsSDK)
	const source = "package a\nimport _ \"github.com/aws/smithy-go\"\n"
	rule(avoidsSDK).check(t, []planted{
		{"production", inFile("server/a.go", source), []string{"only tests"}},
		{"a test", inFile("server/a_test.go", source), nil},
	})
}

func TestLatticeIsSeenBroken(t *testing.T) {
	rule(keepsLattice).check(t, []planted{
		{"upwards", inFile("wal/a.go", "package wal\nimport _ \"narad/engine\"\n"), []string{"wal may not import engine: each log owns"}},
		{"a sibling", inFile("wal/a.go", "package wal\nimport _ \"narad/segment\"\n"), []string{"siblings meet in dispatch and engine only"}},
		{"the simulator in production", inFile("engine/a.go", "package engine\nimport _ \"narad/sim\"\n"), []string{"no simulator"}},
		{"an engine in the kernel", inFile("sim/a.go", "package sim\nimport _ \"narad/engine\"\n"), []string{"knows no engine"}},
		{"a test suite in production", inFile("engine/a.go", "package engine\nimport _ \"narad/env/vfs/vfstest\"\n"), []string{"may not import env/vfs/vfstest"}},
		{"a package without a place", inFile("new/a.go", "package new\n"), []string{"package new is not in the lattice"}},
		{"a package without a place imported", inFile("engine/a.go", "package engine\nimport _ \"narad/new\"\n"), []string{"may not import new"}},
		{"far below", inFile("server/a.go", "package server\nimport _ \"narad/env/vfs\"\nimport _ \"narad/internal/record\"\n"), nil},
		{"a test", inFile("wal/a_test.go", "package wal\nimport _ \"narad/sim\"\n"), nil},
		{"another module", inFile("wal/a.go", "package wal\nimport _ \"naradx/engine\"\n"), nil},
	})
}

func TestOutsideIsSeenBroken(t *testing.T) {
	rule(staysInside).check(t, []planted{
		{"files", inFile("sim/check/a.go", "package check\nimport _ \"os\"\n"), []string{`may not import "os"`}},
		{"sockets", inFile("engine/a.go", "package engine\nimport _ \"net/http\"\n"), []string{`may not import "net/http"`}},
		{"processes", inFile("sim/model/a.go", "package model\nimport _ \"os/exec\"\n"), []string{`may not import "os/exec"`}},
		{"a program", inFile("cmd/narad/a.go", "package main\nimport _ \"os\"\nimport _ \"net\"\n"), nil},
		{"the disk", inFile("env/vfs/a.go", "package vfs\nimport _ \"os\"\n"), nil},
		{"below the disk", inFile("env/vfs/vfstest/a.go", "package vfstest\nimport _ \"os\"\n"), []string{`may not import "os"`}},
		{"a test", inFile("engine/a_test.go", "package engine\nimport _ \"os\"\n"), nil},
	})
}

func TestLatticeText(t *testing.T) {
	layers, err := readLattice("NONE < a # x\na < b, c # y\nb < d # z\n")
	require.NoError(t, err)
	require.Equal(t, []string{"a", "b", "c", "d"}, slices.Sorted(maps.Keys(layers)))
	require.Equal(t, layer{below: []string{"b", "a"}, reason: "z"}, layers["d"])
	for _, bad := range []string{"a < b", "NONE < a", "a # x", "NONE < a #", "a < b # x", "NONE < a, a # x", "NONE < a # x\nb < a # x"} {
		_, err := readLattice(bad)
		require.Error(t, err, bad)
	}
}
