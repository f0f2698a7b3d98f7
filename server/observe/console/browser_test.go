//go:build integration

package console

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
	"github.com/stretchr/testify/require"

	"narad/internal/testutil/testsize"
)

// browser starts a headless Chromium, or skips the test if there is none. The test fails if the
// page writes to the console or violates its content security policy.
func browser(t *testing.T) context.Context {
	path := os.Getenv("NARAD_CHROMIUM")
	for _, name := range []string{"chromium", "chromium-browser", "google-chrome", "google-chrome-stable"} {
		if path == "" {
			path, _ = exec.LookPath(name)
		}
	}
	if path == "" {
		t.Skip("no Chromium in PATH: install the package chromium, or set NARAD_CHROMIUM to the program, to test the console in a browser")
	}
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(path), chromedp.NoSandbox, chromedp.DisableGPU,
		chromedp.WindowSize(1280, 900), chromedp.Flag("disable-dev-shm-usage", true), chromedp.Flag("force-color-profile", "srgb"),
		chromedp.WSURLReadTimeout(5*time.Minute))
	ctx, cancel := chromedp.NewExecAllocator(context.Background(), options...)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewContext(ctx)
	t.Cleanup(cancel)
	ctx, cancel = context.WithTimeout(ctx, 10*time.Minute)
	t.Cleanup(cancel)
	output := chromedp.Console(ctx)
	t.Cleanup(func() {
		require.NoError(t, chromedp.Cancel(ctx))
		var complaints []string
		for m, err := range output {
			// The page itself reports a request that has failed.
			if err == nil && !strings.Contains(m.URL, "/v1/") && !strings.Contains(m.URL, "/status/data") {
				complaints = append(complaints, m.String())
			}
		}
		require.Empty(t, complaints, "the page complains")
	})
	return ctx
}

// markup changes the page's title if the page interprets it.
const markup = `</pre><img src=x onerror="document.title='broken'">`

// page drives the console in the browser.
type page struct {
	t   *testing.T
	ctx context.Context
}

func (p page) do(steps ...chromedp.Action[chromedp.Void]) {
	p.t.Helper()
	require.NoError(p.t, chromedp.Do(p.ctx, steps...))
}

// until waits for an expression to become true.
func (p page) until(expression string) {
	p.t.Helper()
	if err := chromedp.Do(p.ctx, chromedp.Poll[chromedp.Void](expression,
		chromedp.WithPollingInterval(50*time.Millisecond), chromedp.WithPollingTimeout(2*time.Minute))); err != nil {
		p.t.Fatalf("%s: %v; the page shows:\n%s", expression, err, evaluate[string](p, "document.body.innerText"))
	}
}

// shows waits until the first element that matches selector contains text.
func (p page) shows(selector, text string) {
	p.t.Helper()
	p.until(fmt.Sprintf("document.querySelector(%q)?.textContent.includes(%q)", selector, text))
}

// tile waits until a tile has a value.
func (p page) tile(label, value string) {
	p.t.Helper()
	p.until(fmt.Sprintf(`document.querySelector('[data-tile=%q] b')?.textContent === %q`, label, value))
}

func (p page) click(selector string) {
	p.t.Helper()
	p.do(chromedp.Click(chromedp.CSS(selector)))
}

// open changes the view, as a link does.
func (p page) open(fragment, title string) {
	p.t.Helper()
	evaluate[string](p, fmt.Sprintf("location.hash = %q", fragment))
	p.until(fmt.Sprintf(`document.querySelector("h1").textContent === %q`, title))
}

func (p page) text(selector string) string {
	p.t.Helper()
	return evaluate[string](p, fmt.Sprintf("document.querySelector(%q).textContent", selector))
}

func (p page) count(selector string) int {
	p.t.Helper()
	return evaluate[int](p, fmt.Sprintf("document.querySelectorAll(%q).length", selector))
}

func evaluate[T any](p page, expression string) T {
	p.t.Helper()
	v, err := chromedp.Run(p.ctx, chromedp.Evaluate[T](expression))
	require.NoError(p.t, err, expression)
	return v
}

// busy gives a node something to show: varying rates, leases, out-of-order acks and a closed topic.
func busy(r *rig, names []string) {
	for _, name := range names {
		r.topic(name, 3)
	}
	for i := range 12 {
		for k, name := range names[:min(4, len(names))] {
			n := 1 + (i*i/7+k*13)%23 + 6*k
			r.produce(name, int32(i%3), n)
			for range max(n-1-k, 1) {
				d := r.consume(name, -1)
				if i%11 != 3 {
					require.NoError(r.t, r.e.Ack(name, d.Handle))
				}
			}
		}
		if i%4 == 0 {
			r.poll()
		}
		r.sample()
	}
	r.dispatched()
	r.learn()
}

func TestPageInABrowser(t *testing.T) {
	ctx := browser(t)
	const evil = "node-1 " + markup
	r := newRig(t, Config{Node: evil, Version: "1.4.0"})
	names := []string{"orders.created", "payments.settled", "emails.outgoing", "thumbnails", "audit-log", "search.reindex", "webhooks"}
	topics := 160 // each takes a few syncs to create
	if testsize.AtLeast(testsize.Soak) {
		topics = 1000
	}
	for i := range topics - len(names) {
		names = append(names, fmt.Sprintf("tenant-%04d.events", i))
	}
	busy(r, names)
	server := r.serve(nil)
	p := page{t, ctx}
	p.do(chromedp.Navigate(server.URL))
	p.shows("#page", fmt.Sprint("Page 1 of ", (topics+49)/50))
	require.Equal(t, evil, p.text("#nodes tbody a"), "rendered as plain text")
	require.Equal(t, "Overview · Narad", evaluate[string](p, "document.title"))
	p.tile("Partitions", grouped(3*topics))
	require.Equal(t, 50, p.count("#rows tbody tr"))
	require.Equal(t, "thumbnails", p.text("#rows tbody a"), "the largest backlog first")
	require.Regexp(t, `^[1-9]\d*[1-9]\d*0$`, p.text(".chart .y"), "a scale from zero")
	require.Equal(t, "3 min ago2 min ago1 min agonow", p.text(".chart .x"))
	p.screenshot("single", false)

	// The size of a new topic is known a few seconds before its backlog.
	evaluate[bool](p, `window.realFetch = fetch, window.fetch = async (...args) => {
		const s = await (await realFetch(...args)).json();
		Object.assign(s.totals, { unknown: s.totals.partitions, waiting: 0 });
		return Response.json(s);
	}, true`)
	p.tile("Waiting", "–")
	p.shows(`[data-tile="Waiting"]`, "in available partitions")
	evaluate[bool](p, "window.fetch = realFetch, true")

	p.click(`th[data-sort="name"] a`)
	p.shows("#rows tbody a", "audit-log")

	// Using only the keyboard: filter, move to the topic, and open it.
	p.do(chromedp.Focus(chromedp.CSS("#q")), chromedp.SendKeys(chromedp.CSS("#q"), "ORDERS"))
	p.shows("#found", "1 of "+grouped(topics)+" match")
	p.do(chromedp.Focus(chromedp.CSS("#rows tbody a")))
	before := p.text("#rows td")
	r.produce("orders.created", 0, 7)
	p.until(fmt.Sprintf(`document.querySelector("#rows td").textContent !== %q`, before))
	p.do(chromedp.KeyEvent("\r")) // a refresh keeps the focus
	p.shows("h1", "orders.created")
	require.Equal(t, 3, p.count("#parts tbody tr"))
	require.Regexp(t, `visibility timeout \d+[dhms]`, p.text("body"), "as --visibility takes it")

	p.click("#pause")
	p.shows("#live", "frozen")
	p.click("#pause")
	p.shows("#live", "live")

	// At phone width, with nothing to show, and then without a server.
	p.do(chromedp.EmulateViewport(390, 844, chromedp.EmulateMobile))
	p.open("q=nothing-like-this", "Overview")
	p.shows("#rows", "No topics match.")
	require.Equal(t, "none", p.filter("#summary"))
	server.Close()
	p.until(`!document.querySelector("#stale").hidden`) // it has its text even while hidden
	p.shows("#stale", "These figures are")
	require.Equal(t, "grayscale(1)", p.filter("#summary"))
	p.screenshot("stale", false)
}

func (p page) filter(selector string) string {
	p.t.Helper()
	return evaluate[string](p, fmt.Sprintf("getComputedStyle(document.querySelector(%q)).filter", selector))
}

// grouped formats a number as the page does.
func grouped(n int) string {
	if n < 1000 {
		return fmt.Sprint(n)
	}
	return fmt.Sprintf("%d,%03d", n/1000, n%1000)
}

// screenshot checks that nothing sticks out, and saves a picture in the directory named by
// NARAD_SCREENSHOTS.
func (p page) screenshot(name string, dark bool) {
	p.t.Helper()
	scheme := "light"
	if dark {
		scheme = "dark"
	}
	_, err := chromedp.Call(p.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
		Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}},
	})
	require.NoError(p.t, err)
	require.False(p.t, evaluate[bool](p, "document.documentElement.scrollWidth > visualViewport.width * visualViewport.scale + 1"), name)
	if dir := os.Getenv("NARAD_SCREENSHOTS"); dir != "" {
		picture, err := chromedp.Run(p.ctx, chromedp.FullScreenshot(100))
		require.NoError(p.t, err)
		require.NoError(p.t, os.WriteFile(filepath.Join(dir, "console-"+name+".png"), picture, 0o644))
	}
}
