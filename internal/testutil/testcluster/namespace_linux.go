package testcluster

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strconv"
	"syscall"
)

// hubVariable marks a process that [InHub] has started.
const hubVariable = "NARAD_TESTCLUSTER_HUB"

// InHub returns a command that re-executes this binary in a new network namespace. That namespace
// routes between the nodes, so the host's network is never touched. It fails if the host does not
// allow namespaces.
func InHub() (*exec.Cmd, error) {
	if os.Getenv(hubVariable) != "" {
		return nil, errors.New("testcluster: this process's network namespace is not empty")
	}

	// Try everything that the network will need, in a namespace that is thrown away.
	trial := unshared("sh", "-ec", `ip link add name v1 type veth peer name v2
		ip rule add from 10.0.0.1 blackhole; nsenter -t $$ -n true
		echo 1 >/proc/sys/net/ipv4/ip_forward`)
	if out, err := trial.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("testcluster: no network namespaces: %w: %s", err, out)
	}

	cmd := unshared("/proc/self/exe", os.Args[1:]...)
	cmd.Env = append(os.Environ(), hubVariable+"=1")
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	return cmd, nil
}

// unshared returns a command that runs in a new network namespace. A user namespace makes it root
// there, so it needs no privileges.
func unshared(name string, args ...string) *exec.Cmd {
	cmd := exec.Command(name, args...)
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNET,
		Setpgid:     true,
		Pdeathsig:   syscall.SIGKILL,
		UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}},
	}
	return cmd
}

// Namespaces returns a network with one namespace per node, where cuts drop packets. It returns nil
// unless this process was started by [InHub].
func Namespaces() Cuttable {
	// Require a namespace with no addresses, so that a leaked variable cannot alter a real network.
	addrs, err := net.InterfaceAddrs()
	isEmpty := err == nil && len(addrs) == 0
	if os.Getenv(hubVariable) == "" || !isEmpty {
		return nil
	}
	return &namespaces{}
}

// namespaces gives node i the address 10.77.i.2. The hub has 10.77.i.1.
type namespaces struct {
	keepers []*exec.Cmd // each keeps a namespace alive while its node is down
}

func (s *namespaces) String() string { return "network namespaces" }

func (s *namespaces) Attach(*Node) (Endpoint, error) {
	keeper := exec.Command("sleep", "2147483647")
	keeper.SysProcAttr = ownGroup()
	keeper.SysProcAttr.Cloneflags = syscall.CLONE_NEWNET
	if err := keeper.Start(); err != nil {
		return Endpoint{}, fmt.Errorf("testcluster: %w", err)
	}
	s.keepers = append(s.keepers, keeper)

	i := strconv.Itoa(len(s.keepers))
	pid := strconv.Itoa(keeper.Process.Pid)
	err := shell(`echo 1 >/proc/sys/net/ipv4/ip_forward
		ip link add name hub$1 type veth peer name eth0 netns $2
		ip addr add 10.77.$1.1/24 dev hub$1; ip link set hub$1 up
		nsenter -t $2 -n sh -ec "ip addr add 10.77.$1.2/24 dev eth0; ip link set eth0 up
			ip link set lo up; ip route add default via 10.77.$1.1"`, i, pid)
	host := "10.77." + i + ".2"
	return Endpoint{
		API: host + ":7942", Peer: host + ":7943", listen: host + ":7943",
		launcher: []string{"nsenter", "-t", pid, "-n"},
	}, err
}

func (s *namespaces) SetCut(from, to *Node, cut bool) error {
	verb := "del"
	if cut {
		verb = "add"
	}
	return shell(`ip rule $1 from ${2%:*} to ${3%:*} blackhole`, verb, from.Peer, to.Peer)
}

func (s *namespaces) Close() {
	for _, keeper := range s.keepers {
		keeper.Process.Kill()
		keeper.Wait()
	}
}

// shell runs a script with args as $1, $2 and so on. It stops at the first command that fails.
func shell(script string, args ...string) error {
	out, err := exec.Command("sh", append([]string{"-ec", script, "sh"}, args...)...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("testcluster: set up the network: %w: %s", err, out)
	}
	return nil
}
