package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"narad/bench/load"
	"narad/bench/report"
	"narad/internal/testutil/testcluster"
)

const (
	bystanderEvery = 10 * time.Millisecond
	maxSlowdown    = 5 // of the bystander's p99
	password       = "bench"
)

func (a *app) isolationCommand() *cobra.Command {
	var narad, only string
	var each time.Duration
	c := &cobra.Command{
		Use: "isolation", Short: "Measure a bystander's latency under each kind of attack", Args: cobra.NoArgs,
		Long: `For each attack, start a server with security on. A bystander produces, consumes and acks 100
messages a second, first alone and then under attack. The command fails if one of its requests
fails, or if its p99 rises fivefold.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if a.quick && !cmd.Flags().Changed("duration") {
				each = 200 * time.Millisecond
			}
			return a.report(cmd.Context(), "isolation", func(dir string) ([]report.Section, error) {
				s, err := a.isolation(cmd.Context(), dir, narad, only, each)
				return []report.Section{s}, err
			})
		},
	}
	c.Flags().StringVar(&narad, "narad", "", naradUsage)
	c.Flags().StringVar(&only, "only", "", "run only the attacks whose name contains this text")
	c.Flags().DurationVar(&each, "duration", 10*time.Second, "length of each measurement")
	return c
}

// attackResult is the result of one attack.
type attackResult struct {
	Attack   string         `json:"attack"`
	Calm     report.Latency `json:"calm"`
	Attacked report.Latency `json:"attacked"`
	Failed   int            `json:"failed"`            // messages of the bystander
	Failure  string         `json:"failure,omitempty"` // the first of them
	Login    time.Duration  `json:"first_login_ns"`    // of another user, under attack
	Strikes  int            `json:"strikes"`           // that the attacker began
	Refusals string         `json:"refusals"`
}

// isolation measures each attack whose name contains only, and fails if any harms the bystander.
func (a *app) isolation(
	ctx context.Context, dir, narad, only string, each time.Duration,
) (report.Section, error) {
	s := report.Section{
		Title: "A bystander under attack",
		Notes: []string{"Latency runs from when a message is due until its ack is answered. The " +
			"attacker is a process on this machine with the lowest CPU priority."},
		Table: report.Table{Columns: []string{
			"attack", "calm p99", "attacked p99", "ratio", "failed", "first login", "strikes", "refusals",
		}},
	}
	narad, err := load.FindServer(narad, dir)
	if err != nil {
		return s, err
	}

	var all []attackResult
	var harmful []string
	for _, at := range attacks {
		if !strings.Contains(at.name, only) {
			continue
		}
		a.progress("%s", at.name)
		r, err := measureAttack(ctx, narad, dir, at, each)
		if err != nil {
			return s, fmt.Errorf("%s: %w", at.name, err)
		}
		if r.Failure != "" {
			s.Notes = append(s.Notes, at.name+": "+r.Failure)
		}
		ratio := float64(r.Attacked.P99) / float64(r.Calm.P99)
		s.Table.Add(at.name, r.Calm.P99, r.Attacked.P99, report.Ratio(ratio), r.Failed, r.Login,
			r.Strikes, r.Refusals)
		all = append(all, r)
		s.Data = all
		if r.Failed > 0 || (ratio >= maxSlowdown && !a.quick) {
			harmful = append(harmful, at.name)
		}
	}

	switch {
	case len(all) == 0:
		return s, fmt.Errorf("--only: no attack is named like %q", only)
	case len(harmful) > 0:
		return s, fmt.Errorf("the bystander suffered from: %s", strings.Join(harmful, ", "))
	}
	return s, nil
}

// measureAttack measures the bystander ann on a new server, first alone and then while eve attacks.
func measureAttack(
	ctx context.Context, narad, dir string, at attack, each time.Duration,
) (r attackResult, err error) {
	if dir, err = os.MkdirTemp(dir, "server-"); err != nil {
		return r, err
	}
	defer removeAll(dir)
	env := []string{
		"NARAD_SECURITY_ENABLED=true", "NARAD_ADMIN_PASSWORD=" + password,
		"NARAD_CLUSTER_SECRET=" + strings.Repeat("0123456789abcdef", 4),
		// Smaller than usual, so that one machine can reach the limits.
		"NARAD_HTTP_MAX_CONNECTIONS=512", "GOMEMLIMIT=1GiB",
	}
	c, err := testcluster.Launch(testcluster.Config{
		Binary: narad, Dir: dir, Nodes: max(at.nodes, 1), Env: env,
	})
	if err != nil {
		return r, err
	}
	defer c.Close()

	addr := c.Nodes[0].API
	admin := newUser(addr, "admin")
	ann := newUser(addr, "ann")
	eve := newUser(addr, "eve")
	err = errors.Join(
		admin.addUser(ctx, "ann", "orders"),
		admin.addUser(ctx, "late", "orders"), // first logs in during the attack
		admin.addUser(ctx, "eve", "x*"),
		ann.must(ctx, "POST", "/v1/topics", `{"name":"orders","schema":{"type":"object","required":["id"]}}`),
		eve.must(ctx, "POST", "/v1/topics", `{"name":"x"}`))
	if err != nil {
		return r, err
	}
	if at.prepare != nil {
		if err := at.prepare(ctx, eve); err != nil {
			return r, err
		}
	}

	r.Attack = at.name
	// Writeback of earlier work, such as a build, would stall the disk during one measurement only.
	_ = exec.CommandContext(ctx, "sync").Run()
	ann.work(ctx, min(each, time.Second)) // warm up
	var failures []error
	r.Calm, failures = ann.work(ctx, each)
	if len(failures) > 0 {
		return r, fmt.Errorf("before the attack: %w", failures[0])
	}

	stop, err := startAttacker(ctx, at.name, eve.addr, each/10)
	if err != nil {
		return r, err
	}
	sleep(ctx, each/5)
	r.Attacked, failures = ann.work(ctx, each)
	began := time.Now()
	if err := newUser(addr, "late").must(ctx, "GET", "/v1/topics", ""); err != nil {
		failures = append(failures, err)
	}
	r.Login = time.Since(began)
	r.Failed = len(failures)
	if r.Failed > 0 {
		r.Failure = failures[0].Error()
	}
	if r.Strikes, err = stop(); err != nil {
		return r, fmt.Errorf("attacker: %w", err)
	}

	metrics, _ := admin.do(ctx, "GET", "/metrics", "") // the column stays empty on failure
	for _, m := range refusalLine.FindAllStringSubmatch(metrics, -1) {
		r.Refusals += m[1] + " " + m[2] + " "
	}
	return r, nil
}

// startAttacker runs an attack in a process of the lowest priority. Like an attacker on another
// machine, it then takes no CPU from the server or the bystander, but it keeps the server as busy
// as it can. stop ends the attack and returns the number of strikes.
func startAttacker(
	ctx context.Context, name, addr string, ramp time.Duration,
) (stop func() (int, error), err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	args := []string{"nice", "-n", "19"}
	if _, err := exec.LookPath("chrt"); err == nil {
		args = []string{"chrt", "--idle", "0"} // unlike nice, it is preempted at once
	}
	args = append(args, self, "attack", name, addr, "--ramp", ramp.String())
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}

	// The attacker prints one line when it has started, and its strikes when its input is closed.
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	if _, err := fmt.Fscanln(out, new(string)); err != nil {
		return nil, fmt.Errorf("the attacker did not start: %w", cmp.Or(cmd.Wait(), err))
	}
	return func() (strikes int, err error) {
		in.Close()
		_, err = fmt.Fscanln(out, &strikes)
		return strikes, cmp.Or(cmd.Wait(), err)
	}, nil
}

// attackCommand is the process that startAttacker starts. It attacks until its input is closed.
func (a *app) attackCommand() *cobra.Command {
	var ramp time.Duration
	c := &cobra.Command{
		Use: "attack NAME ADDRESS", Hidden: true, Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			i := slices.IndexFunc(attacks, func(at attack) bool { return at.name == args[0] })
			if i < 0 {
				return fmt.Errorf("no attack is named %q", args[0])
			}
			at := attacks[i]
			eve := newUser(args[1], "eve")

			ctx, stop := context.WithCancel(cmd.Context())
			var strikes atomic.Int64
			for i := range at.clients {
				go func() {
					sleep(ctx, time.Duration(i)*ramp/time.Duration(at.clients))
					for n := 0; ctx.Err() == nil; n++ {
						strikes.Add(1)
						at.strike(ctx, eve, fmt.Sprint(i, "-", n))
					}
				}()
			}

			fmt.Fprintln(a.stdout, "started")
			_, err := io.Copy(io.Discard, cmd.InOrStdin())
			stop()
			fmt.Fprintln(a.stdout, strikes.Load())
			return err
		},
	}
	c.Flags().DurationVar(&ramp, "ramp", 0, "time over which the clients start")
	return c
}

var (
	refusalLine   = regexp.MustCompile(`narad_limit_refusals_total\{limit="(\w+)"\} (\S+)`)
	receiptHandle = regexp.MustCompile(`"receipt_handle":"([^"]+)"`)
)

// sleep sleeps for d, or until ctx is done.
func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

// user is a client of a cluster's first node.
type user struct {
	name, addr string
	http       *http.Client
}

func newUser(addr, name string) *user {
	return &user{name, addr, &http.Client{
		Timeout: 15 * time.Second, Transport: &http.Transport{MaxIdleConnsPerHost: 256},
	}}
}

// do returns the body of a response. Any status but 2xx is an error.
func (u *user) do(ctx context.Context, method, path, body string, headers ...string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+u.addr+path, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	req.SetBasicAuth(u.name, password)
	req.Header.Set("X-Narad-Client", "narad-bench")
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}

	resp, err := u.http.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode >= 300 {
		err = fmt.Errorf("%s %s: %s: %s", method, path, resp.Status, text)
	}
	return string(text), err
}

// must is do for a request whose response does not matter.
func (u *user) must(ctx context.Context, method, path, body string) error {
	_, err := u.do(ctx, method, path, body)
	return err
}

// addUser creates a user who may create, produce to and consume the topics that match pattern.
func (u *user) addUser(ctx context.Context, name, pattern string) error {
	var grants []string
	for _, action := range []string{"create", "produce", "consume"} {
		grants = append(grants, fmt.Sprintf(`{"action":%q,"patterns":[%q]}`, action, pattern))
	}
	body := fmt.Sprintf(`{"username":%q,"password":%q,"grants":[%s]}`,
		name, password, strings.Join(grants, ","))
	return u.must(ctx, "POST", "/v1/users", body)
}

// work is the bystander's load. It does not slow down when the server does.
func (u *user) work(ctx context.Context, d time.Duration) (_ report.Latency, failures []error) {
	messages := max(d/bystanderEvery, 1)
	took := make([]int64, messages)
	errs := make([]error, messages)
	var all sync.WaitGroup
	start := time.Now()
	for i := range took {
		due := start.Add(time.Duration(i) * bystanderEvery)
		sleep(ctx, time.Until(due))
		all.Go(func() {
			errs[i] = u.roundTrip(ctx)
			took[i] = int64(time.Since(due))
		})
	}
	all.Wait()
	for _, err := range errs {
		if err != nil {
			failures = append(failures, err)
		}
	}
	return report.Distribution(took), failures
}

// roundTrip produces a message, then consumes and acks one.
func (u *user) roundTrip(ctx context.Context) error {
	if err := u.must(ctx, "POST", "/v1/topics/orders/produce", `{"id":1}`); err != nil {
		return err
	}
	message, err := u.do(ctx, "GET", "/v1/topics/orders/consume?wait=5s", "")
	handle := receiptHandle.FindStringSubmatch(message)
	if handle == nil {
		return errors.Join(err, errors.New("no message"))
	}
	return u.must(ctx, "POST", "/v1/topics/orders/ack?receipt_handle="+handle[1], "")
}
