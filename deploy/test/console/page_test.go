package console

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"

	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	testWithin = 10 * time.Minute // includes building the program
	stepWithin = time.Minute
)

// reboundName resolves to the loopback address in the browser, as another site's name does after DNS rebinding.
const reboundName = "other.test"

const resolverRules = "MAP " + reboundName + " 127.0.0.1, MAP localhost 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"

// page is a tab of Chromium. Whatever fails in it ends the test.
type page struct {
	t   *testing.T
	ctx context.Context
	url string // of the console
}

// lookPath returns the path of a program. Without the program, the test is skipped, or fails in CI.
func lookPath(t *testing.T, name string) string {
	program, err := exec.LookPath(name)
	if err != nil && os.Getenv("CI") != "true" {
		t.Skip(err)
	} else if err != nil {
		t.Fatal(err)
	}
	return program
}

func newPage(t *testing.T) *page {
	program := lookPath(t, "chromium")
	ctx, cancel := context.WithTimeout(t.Context(), testWithin)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewExecAllocator(ctx, append(chromedp.DefaultExecAllocatorOptions[:],
		chromedp.ExecPath(program), chromedp.NoSandbox, chromedp.DisableGPU, chromedp.StartTimeout(stepWithin),
		chromedp.Flag("no-proxy-server", true), chromedp.Flag("host-resolver-rules", resolverRules))...)
	t.Cleanup(cancel)
	ctx, cancel = chromedp.NewContext(ctx)
	messages, ended := chromedp.Console(ctx), make(chan struct{})
	t.Cleanup(func() { cancel(); <-ended })
	go func() {
		defer close(ended)
		for m, err := range messages {
			if err != nil {
				continue
			}
			// The browser logs refused requests as errors, but the tests cause them on purpose.
			refused := m.Source == "network" || strings.Contains(fmt.Sprint(m), "blocked by CORS policy")
			if m.IsException() || (m.Type == "error" && !refused) {
				t.Errorf("the page: %v", m)
			} else if strings.Contains(fmt.Sprint(m), "net::") {
				t.Logf("the page: %v", m) // explains a blank page: Chromium aborts requests when the host's interfaces change
			}
		}
	}()
	return &page{t: t, ctx: ctx}
}

func (p *page) must(_ any, err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

func run[T any](p *page, action chromedp.Action[T]) T {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, stepWithin)
	defer cancel()
	result, err := chromedp.Run(ctx, action)
	p.must(result, err)
	return result
}

func (p *page) do(steps ...chromedp.Action[chromedp.Void]) {
	p.t.Helper()
	run(p, chromedp.Steps(steps...))
}

func (p *page) click(element chromedp.CSS) {
	p.t.Helper()
	p.do(chromedp.Click(element))
}

// open changes the address, as a user does in the address bar.
func (p *page) open(address string) {
	p.t.Helper()
	run(p, chromedp.Evaluate[string](fmt.Sprintf("location.hash = %q", address)))
}

// follow clicks the first link in an element whose text starts with label.
func (p *page) follow(element, label string) {
	p.t.Helper()
	p.sees(element, regexp.QuoteMeta(label))
	run(p, chromedp.Evaluate[bool](fmt.Sprintf("[...document.querySelectorAll(%q)].find(a => a.textContent.startsWith(%q)).click(), true", element+" a", label)))
}

// press focuses an element and types keys.
func (p *page) press(element chromedp.CSS, keys string) {
	p.t.Helper()
	p.do(chromedp.Focus(element), chromedp.KeyEvent(keys))
}

// write replaces what a field holds, at once as pasting does.
func (p *page) write(field chromedp.CSS, text string) {
	p.t.Helper()
	p.click(field)
	run(p, chromedp.Evaluate[bool](fmt.Sprintf("document.activeElement.select(), document.execCommand('insertText', false, %q)", text)))
}

// sees waits until an element is visible and its words match a pattern.
func (p *page) sees(element, pattern string) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, stepWithin)
	defer cancel()
	read := chromedp.Evaluate[string](fmt.Sprintf("(e => e?.checkVisibility() ? e.innerText : '')(document.querySelector(%q))", element))
	for want := regexp.MustCompile(pattern); ; {
		text := strings.Join(strings.Fields(run(p, read)), " ")
		if want.MatchString(text) {
			return
		}
		if clock.Sleep(ctx, 50*time.Millisecond) != nil {
			p.t.Fatalf("%s shows %q, want %s", element, text, pattern)
		}
	}
}

// look checks that the page fits the widths of a phone and of a desktop. With -artifacts, it saves a screenshot of each.
func (p *page) look(name string) {
	p.t.Helper()
	for _, s := range []struct {
		name, scheme string
		width        int64
	}{{"phone", "dark", 375}, {"desk", "light", 1280}} {
		p.do(chromedp.EmulateViewport(s.width, 800))
		p.must(chromedp.Call(p.ctx, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
			Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: s.scheme}},
		}))
		if width := run(p, chromedp.Evaluate[int64]("document.documentElement.scrollWidth")); width > s.width {
			p.t.Errorf("%s is %d pixels wide on a %s of %d", name, width, s.name, s.width)
		}
		if flag.Lookup("test.artifacts").Value.String() == "true" {
			p.must(nil, os.WriteFile(filepath.Join(p.t.ArtifactDir(), name+"-"+s.name+".png"), run(p, chromedp.FullScreenshot(100)), 0o644))
		}
	}
}
