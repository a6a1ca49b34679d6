package compose

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/quartet-kv/quartet/deploy/test/tier"
)

const (
	// blockWithin limits one block of a page, which may build the image and upgrade the cluster.
	blockWithin = 2 * startWithin
	shellEnded  = "the shell has ended"
)

var (
	// tutorialStep matches a block of commands, a block of output, or the edit in the console.
	tutorialStep = regexp.MustCompile("(?s)```(sh|text)\n(.*?)```|replace the value with `(\\w+)`")
	// gatewayRow matches the request rate and the hit rate of a gateway in the status.
	gatewayRow = regexp.MustCompile(`(?m)^.* m\d +([\d.]+) +\d+ +(\d+)%.*\n`)
	workerLine = regexp.MustCompile(`(?m)^(alpha|beta): .*$`)
)

// TestTutorial types the tutorial's commands into one shell, and waits for each output that the page shows.
// The workers must print nothing else. Another project of the same clone must keep its volumes.
func TestTutorial(t *testing.T) {
	tier.Compose.Require(t)
	c := newClone(t)
	other := c.name + "_store-1" // of the project that the directory's name selects
	c.run("deploy/docker/build.sh", c.image)
	c.compose("up", "--no-start", "--no-deps", "stored-1")
	names := c.renameProject("quartet-tutorial", "quartet:tutorial")
	c.env = append(c.env, "QUARTET_ENDPOINTS="+c.addr(balancerPort))
	page := c.read("docs/tutorial.md")
	term := c.openTerminal()
	var began int // where the output of the last step begins
	for _, step := range tutorialStep.FindAllStringSubmatch(page, -1) {
		switch step[1] {
		case "sh":
			began = len(term.screen())
			term.enter(names.Replace(strings.ReplaceAll(step[2], "127.0.0.1:2379", c.addr(balancerPort))))
		case "text":
			sample := gatewayRow.ReplaceAllString(step[2], "")
			c.eventually("the step prints\n"+sample, func() bool { return shows(term.screen()[began:], sample) })
			if sample != step[2] {
				c.requireSharedReads(term.screen()[began:], gatewaysMax)
			}
		default:
			began = len(term.screen())
			c.editInConsole("/config/greeting", step[3])
		}
	}
	c.docker("volume", "inspect", other)
	c.run("test", "!", "-e", ".env")
	got := slices.Sorted(slices.Values(workerLine.FindAllString(term.screen(), -1)))
	want := slices.Sorted(slices.Values(workerLine.FindAllString(page, -1)))
	if len(want) == 0 || !slices.Equal(got, want) {
		t.Errorf("the workers printed %q, and the tutorial shows %q", got, want)
	}
	if strings.Contains(term.screen(), `"logger":"etcd-client"`) {
		t.Error("a client has logged a failed call")
	}
}

// requireSharedReads expects a status with that many gateways. Each must have a fair share of the requests, and must serve
// nearly all reads from its cache.
func (c *composed) requireSharedReads(status string, gateways int) {
	var rates []float64
	for _, row := range gatewayRow.FindAllStringSubmatch(status, -1) {
		rate, err := strconv.ParseFloat(row[1], 64)
		c.must(err)
		hits, err := strconv.Atoi(row[2])
		c.must(err)
		if hits >= 90 {
			rates = append(rates, rate)
		}
	}
	if len(rates) != gateways || slices.Min(rates) < slices.Max(rates)/2 {
		c.t.Errorf("the gateways do not share the reads, or do not serve them from their caches:\n%s", status)
	}
}

// shows reports whether output has a line of its own for each line of sample, in any order.
func shows(output, sample string) bool {
	lines := strings.Split(output, "\n")
	for line := range strings.Lines(sample) {
		words := strings.Fields(regexp.QuoteMeta(line))
		pattern := regexp.MustCompile("^ *" + strings.ReplaceAll(strings.Join(words, " +"), "…", ".*") + `\s*$`)
		i := slices.IndexFunc(lines, pattern.MatchString)
		if i < 0 {
			return false
		}
		lines = slices.Delete(lines, i, i+1)
	}
	return true
}

// editInConsole sends the request of the console's button Save.
func (c *composed) editInConsole(key, value string) {
	seen, err := c.client(c.addr(balancerPort)).Get(c.ctx, key)
	if err != nil || seen.Count != 1 {
		c.t.Fatalf("reading %s: %v, %v", key, seen, err)
	}
	origin := "http://" + c.addr(consolePort)
	url := fmt.Sprintf("%s/api/key?key=%s&revision=%d", origin, key, seen.Kvs[0].ModRevision)
	request, err := http.NewRequestWithContext(c.ctx, http.MethodPut, url, strings.NewReader(value))
	c.must(err)
	request.Header.Set("Origin", origin)
	resp, err := http.DefaultClient.Do(request)
	c.must(err)
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		c.t.Fatalf("saving %s in the console: %s", key, resp.Status)
	}
}

// terminal is a shell that keeps its variables and its background jobs between commands.
type terminal struct {
	c       *composed
	input   io.Writer
	output  string // path
	entered int
}

func (c *composed) openTerminal() *terminal {
	output, err := os.Create(filepath.Join(c.dir, "screen"))
	c.must(err)
	defer output.Close()
	cmd := exec.Command("bash", "-e")
	cmd.Dir = c.root
	cmd.Env = c.env
	cmd.Stdout = output
	cmd.Stderr = output
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	input, err := cmd.StdinPipe()
	c.must(err)
	err = cmd.Start()
	c.must(err)
	term := &terminal{c: c, input: input, output: output.Name()}
	c.t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // the shell and its jobs may have ended
		_ = cmd.Wait()
		c.t.Log(term.screen())
	})
	term.enter("trap 'echo " + shellEnded + "' EXIT\n")
	return term
}

// enter runs commands, and waits until they have succeeded.
func (term *terminal) enter(commands string) {
	term.entered++
	prompt := fmt.Sprintf("[block %d is done]", term.entered)
	_, err := fmt.Fprintf(term.input, "{ %s} </dev/null\necho '%s'\n", commands, prompt)
	term.c.must(err)
	term.c.within(blockWithin, "these commands succeed:\n"+commands, func() bool {
		screen := term.screen()
		if strings.Contains(screen, shellEnded) {
			term.c.t.Fatalf("these commands failed:\n%s", commands)
		}
		return strings.Contains(screen, prompt)
	})
}

func (term *terminal) screen() string {
	text, err := os.ReadFile(term.output)
	term.c.must(err)
	return string(text)
}
