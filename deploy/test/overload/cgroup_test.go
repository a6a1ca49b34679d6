package overload

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"syscall"
	"testing"
	"time"
)

const cgroupRoot = "/sys/fs/cgroup"

// cgroup is a memory cgroup, of version 1 or 2, that the test has created.
type cgroup struct {
	dir string
	v1  bool
}

// newCgroup creates a cgroup with a memory limit and without swap, and removes it after the test. If the machine does not
// allow that, it skips the test, or fails it in CI.
func newCgroup(t *testing.T, limit int) cgroup {
	var g cgroup
	parent := cgroupRoot // in version 2, no other cgroup can have both processes and children with limits
	own, _ := os.ReadFile("/proc/self/cgroup")
	match := regexp.MustCompile(`(?m):memory:(.*)$`).FindSubmatch(own)
	if match != nil {
		g.v1 = true
		parent = filepath.Join(cgroupRoot, "memory", string(match[1]))
	}
	var err error
	g.dir, err = os.MkdirTemp(parent, "quartet-")
	if err == nil {
		t.Cleanup(func() { check(t, g.remove()) })
		err = g.setLimit(limit)
	}
	if err != nil && os.Getenv("CI") == "" {
		t.Skipf("this test needs Linux and the permission to create a memory cgroup: %v", err)
	}
	check(t, err)
	return g
}

// remove deletes the cgroup once it is empty. The children of a killed process end a moment after it.
func (g cgroup) remove() error {
	for end := time.Now().Add(patience); ; time.Sleep(pollEvery) {
		err := os.Remove(g.dir)
		if !errors.Is(err, syscall.EBUSY) || time.Now().After(end) {
			return err
		}
	}
}

func (g cgroup) setLimit(limit int) error {
	write := func(file string, value int) error {
		return os.WriteFile(filepath.Join(g.dir, file), []byte(strconv.Itoa(value)), 0)
	}
	if !g.v1 {
		_ = write("memory.swap.max", 0) // a kernel without swap lacks the file
		return write("memory.max", limit)
	}
	// Version 1 counts socket buffers separately, and only after their limit has been written. -1 means no limit.
	_ = write("memory.kmem.tcp.limit_in_bytes", -1)
	return errors.Join(write("memory.limit_in_bytes", limit), write("memory.swappiness", 0))
}

// command returns the arguments with which sh runs a program in the cgroup from its start.
func (g cgroup) command(argv ...string) []string {
	return append([]string{"-c", `echo $$ >"$0/cgroup.procs" && exec "$@"`, g.dir}, argv...)
}

// read returns the number that follows a prefix at the start of a line of a file, or 0 if there is none.
func (g cgroup) read(file, prefix string) (n int64) {
	text, _ := os.ReadFile(filepath.Join(g.dir, file))
	line := regexp.MustCompile(`(?m)^` + prefix + `\d+`).Find(text)
	_, _ = fmt.Sscanf(string(line), prefix+"%d", &n)
	return n
}

// usage returns the present bytes of anonymous memory and of socket buffers.
func (g cgroup) usage() (anonymous, sockets int64) {
	if g.v1 {
		return g.read("memory.stat", "rss "), g.read("memory.kmem.tcp.usage_in_bytes", "")
	}
	return g.read("memory.stat", "anon "), g.read("memory.stat", "sock ")
}

func (g cgroup) oomKills() int64 {
	if g.v1 {
		return g.read("memory.oom_control", "oom_kill ")
	}
	return g.read("memory.events", "oom_kill ")
}
