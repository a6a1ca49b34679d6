package release

import (
	"bufio"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// sandbox is a disposable copy of this machine, with its own loopback and without a running systemd.
type sandbox struct {
	t   *testing.T
	pid string // of the process that holds the namespaces
}

func newSandbox(t *testing.T) sandbox {
	holder := exec.Command("testdata/sandbox.sh", t.TempDir())
	holder.Stderr = os.Stderr
	input, err := holder.StdinPipe()
	must(t, err)
	output, err := holder.StdoutPipe()
	must(t, err)
	must(t, holder.Start())
	t.Cleanup(func() {
		input.Close()
		must(t, holder.Wait())
	})
	if line, _ := bufio.NewReader(output).ReadString('\n'); line != "ready\n" {
		t.Fatal("creating the sandbox failed; it needs root and the overlay file system")
	}
	return sandbox{t, strconv.Itoa(holder.Process.Pid)}
}

// path returns the path by which the test reaches a file of the sandbox.
func (s sandbox) path(name string) string { return "/proc/" + s.pid + "/root" + name }

// enter returns the command line that runs argv in the sandbox.
func (s sandbox) enter(argv ...string) []string {
	return slices.Concat([]string{"nsenter", "--target", s.pid, "--mount", "--net", "--root", "--wd"}, argv)
}

// shell runs a script in the sandbox, and returns its output.
func (s sandbox) shell(script string) string {
	s.t.Helper()
	return run(s.t, s.enter("sh", "-euc", script)...)
}

// startUnit does what systemd does for a unit of Type=notify: it runs ExecStart as User, with Environment, and waits
// for the notification. files are the unit's file and its drop-ins.
func (s sandbox) startUnit(files ...string) (stop func() error) {
	s.t.Helper()
	settings := make(map[string]string)
	env := []string{"PATH=" + os.Getenv("PATH"), "NOTIFY_SOCKET=/run/notify"}
	for _, file := range files {
		for line := range strings.Lines(string(read(s.t, s.path(file)))) {
			key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
			if settings[key] = value; key == "Environment" {
				env = append(env, strings.ReplaceAll(value, "%H", "host"))
			}
		}
	}
	if settings["Type"] != "notify" {
		s.t.Fatalf("%v has Type=%s, want notify", files, settings["Type"])
	}
	socket := s.path("/run/notify")
	notifications, err := net.ListenPacket("unixgram", socket)
	must(s.t, err)
	defer os.Remove(socket)
	defer notifications.Close()
	must(s.t, os.Chmod(socket, 0o666))
	user := settings["User"]
	stop = start(s.t, env, s.enter("setpriv", "--reuid", user, "--regid", user, "--init-groups", "--no-new-privs",
		"sh", "-c", "exec "+settings["ExecStart"])...)
	must(s.t, notifications.SetReadDeadline(time.Now().Add(waitTimeout)))
	for message := make([]byte, 4096); ; {
		n, _, err := notifications.ReadFrom(message)
		must(s.t, err)
		if strings.Contains(string(message[:n]), "READY=1") {
			return stop
		}
	}
}
