package compose

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// resource is something of which a process may use too much.
type resource string

const (
	resident   resource = "resident KiB" // anonymous memory only, because the kernel can drop the pages of files
	heap       resource = "heap KiB"
	goroutines resource = "goroutines"
	openFiles  resource = "open files"
	series     resource = "metric series"
	disk       resource = "disk KiB"
	backupAge  resource = "backup age s" // of the oldest base or change file
)

// slack is the growth that is no leak, in addition to a tenth.
var slack = map[resource]float64{
	resident:   4 << 10,
	heap:       3 << 10,
	goroutines: 25, // a leader has about 22 more than a follower
	openFiles:  5,
	series:     50,       // a member gains about 40 when it first leads
	disk:       20 << 10, // Badger merges its tables of about 1 MiB only when it has 16, which can take hours
	backupAge:  60,
}

type usage map[resource]float64

type sample struct {
	at    time.Time
	usage usage
}

// process is the process of one container. Sampling it needs root, on the machine that runs Docker.
type process struct {
	name, container string
	metricsPort     string // empty for NATS and the balancer, which have no metrics
	restarts        bool
	pid, address    string
	samples         []sample
}

// findProcesses returns the cluster's processes. The first of each kind is never restarted.
func (s *soaked) findProcesses() []*process {
	all := []*process{
		{name: "nats", container: s.container("nats")},
		{name: "balancer", container: s.container("quartet")},
		{name: "backup", container: s.container("backup"), metricsPort: "2490"},
	}
	for i, gateway := range s.containers("gatewayd") {
		all = append(all, &process{name: fmt.Sprint("gatewayd-", i+1), container: gateway, metricsPort: "2381", restarts: i > 0})
		for _, daemon := range []string{"consensusd", "stored", "leased"} {
			name := fmt.Sprint(daemon, "-", i+1)
			all = append(all, &process{name: name, container: s.container(name), metricsPort: "2490", restarts: i > 0})
		}
	}
	for _, p := range all {
		s.locate(p)
	}
	return all
}

// locate notes the ID and the address of a process. If the process exits unasked, the next sample fails.
func (s *soaked) locate(p *process) {
	out := s.docker("inspect", "--format={{.State.Pid}}{{range .NetworkSettings.Networks}} {{.IPAddress}}{{end}}", p.container)
	_, err := fmt.Sscan(out, &p.pid, &p.address)
	s.must(err)
}

func (p *process) path(name string) string { return filepath.Join("/proc", p.pid, name) }

// sample records what the process uses now.
func (p *process) sample(ctx context.Context) error {
	status, err := os.ReadFile(p.path("status"))
	if err != nil {
		return fmt.Errorf("%s has exited: %w", p.name, err)
	}
	files, err := filepath.Glob(p.path("fd/*"))
	if len(files) == 0 {
		return errors.Join(err, fmt.Errorf("the files of %s are not visible; run the soak as root", p.name))
	}
	files = slices.DeleteFunc(files, isIndexTable)
	u := usage{
		resident:  numberAfter(string(status), "RssAnon:"),
		openFiles: float64(len(files)),
	}
	u.addFiles(p.path("root/data"))
	u.addFiles(p.path("root/tmp"))
	p.samples = append(p.samples, sample{time.Now(), u})
	if p.metricsPort == "" {
		return nil
	}
	return p.scrape(ctx, u)
}

// isIndexTable reports whether a file descriptor refers to an existing table of an index. These count as disk use.
func isIndexTable(descriptor string) bool {
	target, _ := os.Readlink(descriptor)
	return strings.HasSuffix(target, ".sst")
}

// scrape adds the resources that the process reports in its metrics.
func (p *process) scrape(ctx context.Context, u usage) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+p.address+":"+p.metricsPort+"/metrics", nil)
	if err != nil {
		return err
	}
	direct := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: writeWithin} // without a proxy
	resp, err := direct.Do(req)
	if err != nil {
		return fmt.Errorf("metrics of %s: %w", p.name, err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	text := string(body)
	u[heap] = numberAfter(text, "go_memstats_heap_alloc_bytes ") / 1024
	u[goroutines] = numberAfter(text, "go_goroutines ")
	u[series] = float64(strings.Count(text, "\n") - strings.Count(text, "\n#") - 1)
	if u[heap] == 0 || u[goroutines] == 0 {
		return fmt.Errorf("metrics of %s: %s, %.100q, %w", p.name, resp.Status, text, err)
	}
	return err
}

// numberAfter returns the number that follows the label at the start of a line, or 0.
func numberAfter(text, label string) float64 {
	_, rest, _ := strings.Cut(text, "\n"+label)
	line, _, _ := strings.Cut(rest, "\n")
	number, _ := strconv.ParseFloat(strings.Trim(line, "\t kB"), 64)
	return number
}

// addFiles adds the disk space of a directory's files. It skips files that are deleted meanwhile.
// The size of a backup follows the rate of writes, so bases and change files count by their age instead.
func (u usage) addFiles(dir string) {
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		info, err := os.Lstat(path)
		switch {
		case err != nil:
		case filepath.Ext(path) == ".base", filepath.Ext(path) == ".changes":
			u[backupAge] = max(u[backupAge], time.Since(info.ModTime()).Seconds())
		default:
			u[disk] += float64(info.Sys().(*syscall.Stat_t).Blocks) / 2
		}
		return nil
	})
}

// between returns the sorted values of a resource during a period.
func (p *process) between(r resource, from time.Time, lasts time.Duration) (values []float64) {
	for _, s := range p.samples {
		if s.at.After(from) && s.at.Before(from.Add(lasts)) {
			values = append(values, s.usage[r])
		}
	}
	slices.Sort(values)
	return values
}

// grew compares two periods' sorted values. A leak raises both the lowest and the highest value, and a burst or a
// restart moves only one of them. The highest value of the heap is an exception, because the memory budget limits it.
func grew(r resource, early, late []float64) bool {
	above := func(before, after float64) bool { return after > before*1.1+slack[r] }
	return above(early[0], late[0]) && (r == heap || above(slices.Max(early), slices.Max(late)))
}

// requireFlat compares the last window with the one that follows the warm-up, which is the first window.
// It only reports the memory of a process that restarts, because each restart begins another warm-up.
func (s *soaked) requireFlat(began time.Time, window time.Duration) {
	for _, p := range s.processes {
		for _, r := range slices.Sorted(maps.Keys(p.samples[0].usage)) {
			early := p.between(r, began.Add(window), window)
			late := p.between(r, time.Now().Add(-window), window)
			if len(early) == 0 || len(late) == 0 {
				s.t.Fatal("the soak has ended during its warm-up")
			}
			report := s.t.Logf
			warmsUp := p.restarts && (r == heap || r == resident)
			if grew(r, early, late) && !warmsUp {
				report = s.t.Errorf
				report("%s has grown:", p.name)
			}
			report("%-13s %-14s %.0f to %.0f, then %.0f to %.0f", p.name, r, early[0], slices.Max(early), late[0], slices.Max(late))
		}
	}
}

// writeSamples saves all samples as CSV.
func (s *soaked) writeSamples() {
	var text strings.Builder
	for _, p := range s.processes {
		for _, one := range p.samples {
			for r, value := range one.usage {
				fmt.Fprintf(&text, "%s,%s,%d,%.0f\n", p.name, r, one.at.Unix(), value)
			}
		}
	}
	s.write(filepath.Join(s.t.ArtifactDir(), "samples.csv"), text.String())
}

func TestGrowthIsToldFromNoise(t *testing.T) {
	early := []float64{100, 120, 200}
	for _, c := range []struct {
		name string
		late []float64
		want bool
	}{
		{"leak", []float64{150, 170, 250}, true},
		{"noise", []float64{110, 130, 220}, false},
		{"burst", []float64{100, 120, 900}, false},
		{"restart in the early period", []float64{190, 195, 200}, false},
	} {
		if grew(goroutines, early, c.late) != c.want {
			t.Errorf("%s: grew is %v", c.name, !c.want)
		}
	}
	if !grew(heap, []float64{15 << 10, 38 << 10}, []float64{22 << 10, 38 << 10}) {
		t.Error("a leak below the memory budget is not found")
	}
}
