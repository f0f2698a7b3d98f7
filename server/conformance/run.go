package conformance

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"
)

// Target is the server to test.
type Target struct {
	URL            string
	User, Password string       // admin credentials; empty if security is off
	Features       []string     // see "needs" in the package documentation
	Client         *http.Client // if nil, Run creates one
	// Cluster means the server has peers. A node may skip a slow peer, so every GET that expects
	// 200 is retried.
	Cluster bool
}

// has reports whether the target has a feature that a test case needs.
func (t Target) has(feature string) bool {
	if feature == "single-node" && !t.Cluster {
		return true
	}
	return slices.Contains(t.Features, feature)
}

// ErrSkipped reports that the target lacks a feature that the test case needs.
var ErrSkipped = errors.New("skipped")

// stepTimeout is how long a step waits for the expected response.
const stepTimeout = 20 * time.Second

// Run executes a test case. The error describes the first unexpected response.
func Run(ctx context.Context, target Target, s Case) error {
	for _, need := range s.Needs {
		if !target.has(need) {
			return fmt.Errorf("%w: the test case needs %q", ErrSkipped, need)
		}
	}

	p := &runner{target: target, vars: map[string]string{
		"t":        "conf-" + strings.ToLower(rand.Text()[:12]),
		"user":     target.User,
		"password": target.Password,
		"kib8":     strings.Repeat("x", 8<<10),
		"kib60":    strings.Repeat("x", 60<<10),
		"kib80":    strings.Repeat("x", 80<<10),
	}}
	if p.target.Client == nil {
		p.target.Client = &http.Client{Transport: &http.Transport{}}
		defer p.target.Client.CloseIdleConnections()
	}
	p.target.Client = new(*p.target.Client) // copy: the caller may share it between cases
	p.target.Client.CheckRedirect = func(*http.Request, []*http.Request) error {
		return http.ErrUseLastResponse
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for i, step := range s.Steps {
		if err := p.step(ctx, step); err != nil {
			return fmt.Errorf("%s, step %d (%s %s): %w", s.Name, i, step.Do, step.About, err)
		}
	}
	return p.awaitParked()
}

// runner holds the state of one run of a test case.
type runner struct {
	target Target
	vars   map[string]string
	parked []chan error // results of requests sent with "park"
}

// awaitParked waits for the responses to all parked requests.
func (p *runner) awaitParked() error {
	for _, c := range p.parked {
		if err := <-c; err != nil {
			return fmt.Errorf("parked request: %w", err)
		}
	}
	return nil
}

// step runs one step. A parked step only starts here; awaitParked collects its result.
func (p *runner) step(ctx context.Context, s Step) error {
	req, err := p.request(&s)
	if err != nil {
		return err
	}
	if p.target.Cluster && req.method == "GET" && s.Expect.Status == http.StatusOK {
		s.Retry = true // see Target.Cluster
	}

	if s.Park {
		done := make(chan error, 1)
		p.parked = append(p.parked, done)
		go func() { done <- p.untilExpected(ctx, req, &s) }()
		return nil
	}
	for range max(s.Times, 1) {
		if err := p.untilExpected(ctx, req, &s); err != nil {
			return err
		}
	}
	return nil
}

// untilExpected sends a request. If the step has "retry", it repeats the request until the response
// matches or stepTimeout elapses.
func (p *runner) untilExpected(ctx context.Context, req *request, s *Step) error {
	deadline := time.Now().Add(stepTimeout)
	for {
		err := p.once(ctx, req, s)
		if err == nil || !s.Retry || time.Now().After(deadline) {
			return err
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// request is a step's request with its variables expanded.
type request struct {
	method, path string
	body         []byte
	header       http.Header
	chunks       bool
}

var variable = regexp.MustCompile(`\$\{[a-z_0-9]+\}`)

// fill expands the variables in text.
func (p *runner) fill(text string) (string, error) {
	var missing string
	text = variable.ReplaceAllStringFunc(text, func(v string) string {
		value, ok := p.vars[v[2:len(v)-1]]
		if !ok {
			missing = v
		}
		return value
	})
	if missing != "" {
		return "", fmt.Errorf("no earlier step has saved %s", missing)
	}
	return text, nil
}

// request builds the request for a step.
func (p *runner) request(s *Step) (*request, error) {
	line, err := p.fill(s.Do)
	if err != nil {
		return nil, err
	}
	r := &request{header: http.Header{"X-Narad-Client": {"conformance"}}, chunks: s.Chunks}
	r.method, r.path, _ = strings.Cut(line, " ")
	if r.body, err = p.body(s); err != nil {
		return nil, err
	}
	for name, value := range s.Headers {
		if value == nil {
			r.header.Del(name)
			continue
		}
		text, err := p.fill(*value)
		if err != nil {
			return nil, err
		}
		r.header.Set(name, text)
	}
	return r, p.authorize(s, r)
}

// authorize adds the step's credentials to r, by default those of the admin.
func (p *runner) authorize(s *Step, r *request) error {
	user, password := p.target.User, p.target.Password
	if s.As != nil {
		as, err := p.fill(*s.As)
		if err != nil {
			return err
		}
		user, password, _ = strings.Cut(as, ":")
	}
	if user != "" {
		h := http.Request{Header: r.header}
		h.SetBasicAuth(user, password)
	}
	return nil
}

// body returns the step's request body, compressed if the step says so.
func (p *runner) body(s *Step) (body []byte, err error) {
	text := ""
	switch {
	case s.JSON != nil:
		var compact bytes.Buffer
		if err := json.Compact(&compact, s.JSON); err != nil {
			return nil, err
		}
		text, err = p.fill(compact.String())
	case s.Text != nil:
		text, err = p.fill(*s.Text)
	case s.Base64 != nil:
		text = string(s.Base64)
	case s.Repeat != nil:
		text, err = p.repeat(s.Repeat)
	}
	if err != nil {
		return nil, err
	}
	return encode(s.Encode, []byte(text))
}

// repeat expands a repeated body. Only the parts before and after may contain variables.
func (p *runner) repeat(r *Repeat) (string, error) {
	before, err := p.fill(r.Before)
	if err != nil {
		return "", err
	}
	after, err := p.fill(r.After)
	if err != nil {
		return "", err
	}
	return before + strings.Repeat(r.Text, r.Times) + after, nil
}

// encode compresses body with a content coding, or returns it unchanged if coding is empty.
func encode(coding string, body []byte) ([]byte, error) {
	var out bytes.Buffer
	var w io.WriteCloser
	switch coding {
	case "":
		return body, nil
	case "gzip":
		w = gzip.NewWriter(&out)
	case "zstd":
		z, err := zstd.NewWriter(&out)
		if err != nil {
			return nil, err
		}
		w = z
	default:
		return nil, fmt.Errorf("unknown encoding %q", coding)
	}
	if _, err := w.Write(body); err != nil {
		return nil, err
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	return out.Bytes(), nil
}

// once sends a request, checks the response and saves the requested values.
func (p *runner) once(ctx context.Context, r *request, s *Step) error {
	ctx, cancel := context.WithTimeout(ctx, 2*stepTimeout)
	defer cancel()
	var body io.Reader = bytes.NewReader(r.body)
	if r.chunks {
		body = io.MultiReader(body) // hides the length, so net/http sends chunks
	}
	req, err := http.NewRequestWithContext(ctx, r.method, p.target.URL+r.path, body)
	if err != nil {
		return err
	}
	req.Header = r.header.Clone()
	resp, err := p.target.Client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}
	if err := p.checkResponse(s, r.method, resp, text); err != nil {
		return fmt.Errorf("%w\nresponse: %d %v\n%.600s", err, resp.StatusCode, resp.Header, text)
	}
	return p.save(s, text)
}

// checkResponse compares a response with the step's expectation.
func (p *runner) checkResponse(s *Step, method string, resp *http.Response, text []byte) error {
	if resp.StatusCode != s.Expect.Status {
		return fmt.Errorf("status %d, not %d", resp.StatusCode, s.Expect.Status)
	}
	if err := checkFormat(s, method, resp, text); err != nil {
		return err
	}
	if err := p.checkHeaders(s, resp.Header); err != nil {
		return err
	}
	if s.Expect.Text != nil {
		want, err := p.fill(*s.Expect.Text)
		if err != nil {
			return err
		}
		if string(text) != want {
			return fmt.Errorf("the body is not %q", want)
		}
	}
	if s.Expect.JSON != nil {
		return p.matchJSON(s.Expect.JSON, text)
	}
	return nil
}

// matchJSON compares a response body with the expected JSON, which may hold variables and patterns.
func (p *runner) matchJSON(expected json.RawMessage, text []byte) error {
	filled, err := p.fill(string(expected))
	if err != nil {
		return err
	}
	want, err := decodeExact([]byte(filled))
	if err != nil {
		return err
	}
	got, err := decodeExact(text)
	if err != nil {
		return fmt.Errorf("the body is not JSON: %w", err)
	}
	if diff := match("body", want, got); diff != "" {
		return errors.New(diff)
	}
	return nil
}

// checkFormat checks the rules common to all responses: Content-Type, Content-Length and the error
// format.
func checkFormat(s *Step, method string, resp *http.Response, text []byte) error {
	kind := resp.Header.Get("Content-Type")
	status := resp.StatusCode
	switch {
	case method == http.MethodHead:
	case status == http.StatusAccepted && len(text) == 0:
		if resp.Header.Get("Content-Length") != "0" {
			return errors.New("an empty 202 must have Content-Length: 0")
		}
	case status == http.StatusNoContent:
	case s.Expect.Plain:
		if !strings.HasPrefix(kind, "text/plain") {
			return fmt.Errorf("Content-Type %q, not text/plain", kind)
		}
	case kind != "application/json":
		if status < 400 && s.Expect.Headers["Content-Type"] != nil {
			return nil // metrics and HTML pages
		}
		return fmt.Errorf("Content-Type %q, not application/json", kind)
	default:
		return checkJSON(status, resp, text)
	}
	return nil
}

// checkJSON checks a response that must be JSON.
func checkJSON(status int, resp *http.Response, text []byte) error {
	if resp.ContentLength != int64(len(text)) {
		return fmt.Errorf("Content-Length is %d but the body has %d bytes",
			resp.ContentLength, len(text))
	}
	v, err := decodeExact(text)
	if err != nil {
		return fmt.Errorf("the body is not JSON: %w", err)
	}
	if status < 400 {
		return nil
	}
	if bytes.Count(text, []byte("\n")) > 1 {
		return errors.New("the error is more than one line")
	}
	if why, _ := lookUp(v, "error"); !matchText("/./", why) {
		return errors.New(`the body has no "error"`)
	}
	return nil
}

func (p *runner) checkHeaders(s *Step, header http.Header) error {
	for name, want := range s.Expect.Headers {
		got, present := header[http.CanonicalHeaderKey(name)]
		switch {
		case want == nil && present:
			return fmt.Errorf("header %s is present", name)
		case want == nil:
		case !present:
			return fmt.Errorf("header %s is missing", name)
		default:
			filled, err := p.fill(*want)
			if err != nil {
				return err
			}
			if !matchText(filled, got[0]) {
				return fmt.Errorf("header %s is %q, not %q", name, got[0], filled)
			}
		}
	}
	return nil
}

// save stores values from the response in the variables named by the step.
func (p *runner) save(s *Step, text []byte) error {
	if len(s.Save) == 0 {
		return nil
	}
	v, err := decodeExact(text)
	if err != nil {
		return err
	}
	for name, path := range s.Save {
		value, ok := lookUp(v, path)
		if !ok {
			return fmt.Errorf("the response has no %s", path)
		}
		p.vars[name] = fmt.Sprint(value)
	}
	return nil
}
