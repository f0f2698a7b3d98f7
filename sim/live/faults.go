package live

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"narad/client"
	"narad/cluster/health"
	"narad/sim/history"
	"narad/sim/traffic"
)

// Fault is a shell command that does something to the deployment, and also undoes whatever will not
// heal by itself.
type Fault struct {
	// Kinds are what the history says has happened. With none, the command excuses nothing.
	Kinds []history.FaultKind
	// OnAllNodes are those of Kinds that strike every node. The others strike one.
	OnAllNodes []history.FaultKind
	Command    string
}

// In the text of a Fault, undeclared stands for no kinds, and allNodes follows each of OnAllNodes.
const (
	undeclared = "none"
	allNodes   = ":all"
)

// TakesNodeDown reports whether a fault of this kind excuses more if it strikes several nodes.
func TakesNodeDown(kind history.FaultKind) bool {
	return kind == history.Stop || kind == history.Crash || kind == history.PowerLoss
}

// ParseFault parses "KIND=COMMAND". KIND is a [history.FaultKind], several with commas between
// them, or "none". A kind that takes a node down may have the suffix ":all".
func ParseFault(text string) (Fault, error) {
	kinds, command, _ := strings.Cut(text, "=")
	f := Fault{Command: strings.TrimSpace(command)}
	if f.Command == "" {
		return Fault{}, fmt.Errorf("%q is not of the form KIND=COMMAND", text)
	}
	if kinds == undeclared {
		return f, nil
	}
	for name := range strings.SplitSeq(kinds, ",") {
		name, onAll := strings.CutSuffix(name, allNodes)
		kind := history.FaultKind(name)
		if !slices.Contains(history.FaultKinds(), kind) {
			return Fault{}, fmt.Errorf("unknown kind of fault %q; choose from %s, or %s",
				name, joinKinds(history.FaultKinds(), ", "), undeclared)
		}
		f.Kinds = append(f.Kinds, kind)
		if onAll {
			if !TakesNodeDown(kind) {
				return Fault{}, fmt.Errorf("only stop, crash and power-loss can have %q, not %s", allNodes, kind)
			}
			f.OnAllNodes = append(f.OnAllNodes, kind)
		}
	}
	return f, nil
}

// records returns what a history says about one run of the command. The checker takes each record
// for one node, so only those that overlap tell it that a majority may have been down.
func (f Fault) records(nodes int, start, end time.Duration) (all []history.Fault) {
	for _, kind := range f.Kinds {
		struck := 1
		if slices.Contains(f.OnAllNodes, kind) {
			struck = nodes
		}
		for range struck {
			all = append(all, history.Fault{Kind: kind, Start: start, End: end})
		}
	}
	return all
}

func joinKinds(kinds []history.FaultKind, separator string) string {
	var names []string
	for _, k := range kinds {
		names = append(names, string(k))
	}
	return strings.Join(names, separator)
}

// injectFaults returns when the load has lasted long enough.
func (r *recording) injectFaults(ctx context.Context) error {
	end := r.now() + r.Duration
	for i := 0; len(r.Faults) > 0 && (i < len(r.Faults) || r.now()+r.Interval < end); i++ {
		if !traffic.Sleep(ctx, r.Interval) {
			return nil
		}
		if err := r.inject(i+1, r.Faults[i%len(r.Faults)]); err != nil {
			return err
		}
	}
	traffic.Sleep(ctx, end-r.now())
	return nil
}

// inject runs a command and waits for the deployment to recover. Ctrl-C interrupts neither, because
// half a command might leave a node down.
func (r *recording) inject(number int, f Fault) error {
	name := fmt.Sprintf("fault %d (%s)", number, cmp.Or(joinKinds(f.Kinds, ","), undeclared))
	r.note("%s at %v: %s", name, r.now().Round(100*time.Millisecond), f.Command)

	start, end := r.now(), history.Never
	defer func() {
		r.faults.Add(1)
		r.traffic.Declare(f.records(r.nodes, start, end)...)
	}()
	if err := runCommand(f.Command, r.Timeout); err != nil {
		return fmt.Errorf("the command of %s %w", name, err)
	}
	healthy, err := r.awaitHealth(context.Background())
	if err != nil {
		return fmt.Errorf("after %s: %w", name, err)
	}
	end = healthy
	r.note("healthy again after %v", (end - start).Round(100*time.Millisecond))
	return nil
}

// runCommand runs a shell command. Its error is the rest of a sentence about that command.
func runCommand(command string, timeout time.Duration) error {
	// The output goes to a file. A server that the command starts in the background would keep a
	// pipe open, and would get SIGPIPE once this process has exited.
	out, err := os.CreateTemp("", "narad-sim-fault-")
	if err != nil {
		return fmt.Errorf("cannot start: %w", err)
	}
	defer os.Remove(out.Name())
	defer out.Close()

	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	cmd := shellCommand(ctx, command)
	cmd.Stdout, cmd.Stderr = out, out
	switch err := cmd.Run(); {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return fmt.Errorf("did not finish within %v, and was killed%s", timeout, lastOutput(out))
	default:
		return fmt.Errorf("failed: %w%s", err, lastOutput(out))
	}
}

// lastOutput returns the end of a command's output, to append to an error.
func lastOutput(out *os.File) string {
	const shown = 2000 // bytes
	info, err := out.Stat()
	if err != nil || info.Size() == 0 {
		return ""
	}
	text := make([]byte, min(info.Size(), shown))
	n, _ := out.ReadAt(text, info.Size()-int64(len(text))) // an error leaves less to show
	return "\n" + strings.TrimSpace(string(text[:n]))
}

const (
	pollInterval = 250 * time.Millisecond
	// stableTime is how long the deployment must stay healthy to count as recovered. A command may
	// return just before its signal takes effect, and nodes need a moment to miss a peer.
	stableTime = 2 * time.Second
	// patience is how often the user is told why the deployment is not healthy yet.
	patience = 30 * time.Second
)

// awaitHealth waits until the deployment has been healthy for stableTime, and returns when that
// period began.
func (r *recording) awaitHealth(ctx context.Context) (since time.Duration, err error) {
	deadline, nextNote := r.now()+r.Timeout, r.now()+patience
	for since = history.Never; r.now() < since+stableTime; {
		_, err := r.checkHealth(ctx)
		switch {
		case err == nil:
			since = min(since, r.now())
		case r.now() > deadline:
			return 0, fmt.Errorf("waited %v, but %w", r.Timeout, err)
		default:
			since = history.Never
			if r.now() > nextNote {
				r.note("still waiting, because %v", err)
				nextNote = r.now() + patience
			}
		}
		if !traffic.Sleep(ctx, pollInterval) {
			return 0, ctx.Err()
		}
	}
	return since, nil
}

// checkHealth returns the number of nodes, or an error if "narad cluster status" would fail.
func (r *recording) checkHealth(ctx context.Context) (nodes int, err error) {
	var status health.Cluster
	err = r.admin.Call(ctx, "GET", "/v1/cluster/members", url.Values{"detail": {"true"}}, nil, &status)
	if errors.Is(err, client.ErrForbidden) {
		return 0, fmt.Errorf("only an admin can see whether the deployment is healthy: %w", err)
	}
	if err != nil {
		return 0, fmt.Errorf("the deployment's status is unavailable: %w", err)
	}
	var text string
	for _, p := range status.Problems() {
		text += "\n  " + p.Text
	}
	if text != "" {
		return 0, errors.New("the deployment is not healthy:" + text)
	}
	return len(status.Members), nil
}
