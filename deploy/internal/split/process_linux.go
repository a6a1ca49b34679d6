package split

import (
	"fmt"
	"os"
	"strings"
	"syscall"
)

// childAttr puts a child in its own process group, and makes the kernel kill it when the supervisor dies.
func childAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}

// alive reports whether the process of a row still runs that row's command.
func alive(r Row) bool {
	line, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", r.PID))
	if err != nil {
		return false
	}
	return strings.TrimSuffix(string(line), "\x00") == strings.Join(r.Command, "\x00")
}
