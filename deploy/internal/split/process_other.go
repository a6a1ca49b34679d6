//go:build !linux

package split

import (
	"os/exec"
	"strconv"
	"strings"
	"syscall"
)

// childAttr puts a child in its own process group. These systems do not kill the children of a supervisor that
// dies from SIGKILL, so the next start names a remaining child and refuses to run until it is stopped.
func childAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

// alive reports whether the process of a row still runs that row's command. It asks ps, because there is no /proc.
func alive(r Row) bool {
	line, err := exec.Command("ps", "-ww", "-o", "command=", "-p", strconv.Itoa(r.PID)).Output()
	if err != nil {
		return false
	}
	return strings.TrimSpace(string(line)) == strings.Join(r.Command, " ")
}
