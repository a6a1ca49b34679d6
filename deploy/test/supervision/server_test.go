package supervision

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/deploy/internal/testcache"
)

// patience limits every wait.
const patience = time.Minute

// parallelMin is the least default of -parallel. The tests mostly wait.
const parallelMin = 6

var program string

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "supervision")
	if err == nil {
		program, err = harness.NewBinaries(dir).Of(context.Background(), harness.Up)
	}
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	_ = flag.Set("test.parallel", strconv.Itoa(max(parallelMin, runtime.GOMAXPROCS(0)))) // the value is valid
	m.Run()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// server is a process with a notification socket of its own.
type server struct {
	*harness.Child
	t      *testing.T
	notify *net.UnixConn
}

// start starts a command in dir. The end of the test kills the process.
func start(t *testing.T, dir string, argv ...string) *server {
	t.Helper()
	testcache.Disable()
	// An empty name makes Linux choose an abstract address.
	notify, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Net: "unixgram"})
	must(t, err)
	t.Cleanup(func() { notify.Close() })
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "NOTIFY_SOCKET="+notify.LocalAddr().String())
	child, err := harness.Spawn(cmd, filepath.Join(t.TempDir(), "output"))
	must(t, err)
	t.Cleanup(child.Kill)
	return &server{Child: child, t: t, notify: notify}
}

// extension begins a notification that extends the start timeout. A busy machine can cause one in any test.
const extension = "EXTEND_TIMEOUT_USEC="

// next returns the next notification that arrives before the deadline.
func (s *server) next(deadline time.Time) (string, error) {
	must(s.t, s.notify.SetReadDeadline(deadline))
	message := make([]byte, 100)
	n, err := s.notify.Read(message)
	return string(message[:max(n, 0)]), err
}

// expect fails unless the next notification is state. It skips extensions.
func (s *server) expect(state string) {
	s.t.Helper()
	for deadline := time.Now().Add(patience); ; {
		got, err := s.next(deadline)
		if got == state {
			return
		}
		if !strings.HasPrefix(got, extension) {
			s.t.Fatalf("got %q (%v), want %s; output:\n%s", got, err, state, s.Output())
		}
	}
}

// expectFailure waits until the process exits, and fails unless it exits with an error.
func (s *server) expectFailure() {
	s.t.Helper()
	var exit *exec.ExitError
	err := s.Wait(s.t.Context())
	if !errors.As(err, &exit) {
		s.t.Fatalf("got %v, want an exit with an error; output:\n%s", err, s.Output())
	}
}

// stop stops all servers at once.
func stop(servers ...*server) {
	for _, s := range servers {
		must(s.t, s.Signal(syscall.SIGTERM))
	}
	for _, s := range servers {
		s.t.Helper()
		s.expect("STOPPING=1")
		if err := s.Wait(s.t.Context()); err != nil {
			s.t.Fatalf("%v; output:\n%s", err, s.Output())
		}
		// The process has ended, so a further notification would be queued before this marker.
		marker, err := net.Dial("unixgram", s.notify.LocalAddr().String())
		must(s.t, err)
		_, err = marker.Write([]byte("end"))
		must(s.t, err)
		must(s.t, marker.Close())
		s.expect("end")
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	must(t, err)
	return string(content)
}

type record struct{ Level, TS, Caller, Msg, Error, line string }

var callerForm = regexp.MustCompile(`^[^/]+/[^/]+\.go:\d+$`)

// records parses a log, and fails on any line that is not in etcd's JSON format.
func records(t *testing.T, log string) (all []record) {
	t.Helper()
	for line := range strings.Lines(log) {
		r := record{line: line}
		err := json.Unmarshal([]byte(line), &r)
		if err == nil {
			_, err = time.Parse("2006-01-02T15:04:05.000000Z0700", r.TS)
		}
		if err != nil || r.Level == "" || r.Msg == "" || !callerForm.MatchString(r.Caller) {
			t.Fatalf("not a record of etcd's format (%v): %s", err, line)
		}
		all = append(all, r)
	}
	return all
}

func freePorts(t *testing.T, n int) int {
	t.Helper()
	first, err := ports.Free(n)
	must(t, err)
	return first
}

// members returns the flags of each member of a new cluster.
func members(t *testing.T, n int, scheme string) (flags [][]string) {
	first := freePorts(t, 2*n)
	url := func(i int) string { return scheme + "://" + ports.Loopback(first+i) }
	var cluster []string
	for i := range n {
		cluster = append(cluster, fmt.Sprintf("m%d=%s", i, url(n+i)))
	}
	for i := range n {
		flags = append(flags, []string{
			fmt.Sprintf("--name=m%d", i), "--listen-client-urls=" + url(i), "--advertise-client-urls=" + url(i), "--listen-peer-urls=" + url(n+i),
			"--initial-advertise-peer-urls=" + url(n+i), "--initial-cluster=" + strings.Join(cluster, ","),
		})
	}
	return flags
}

func member(flags []string, more ...string) []string {
	return append(append([]string{program, "member"}, flags...), more...)
}

func up(t *testing.T, more ...string) []string {
	return append([]string{program, "up", "--data-dir=data", "--client-addr=" + ports.Loopback(freePorts(t, 3))}, more...)
}

func (s *server) waitForOutput(text string) {
	s.t.Helper()
	for deadline := time.Now().Add(patience); !strings.Contains(s.Output(), text); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			s.t.Fatalf("%q is not in:\n%s", text, s.Output())
		}
	}
}
