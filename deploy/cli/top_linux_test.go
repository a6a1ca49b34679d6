package cli

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

func TestTopQuitsAndRestoresTheTerminal(t *testing.T) {
	press := func(keys string) func(*os.File) error {
		return func(user *os.File) error { _, err := user.WriteString(keys); return err }
	}
	for name, end := range map[string]func(user *os.File) error{
		"q": press("xq"), "Ctrl-C": press("\x03"),
		"signal": func(*os.File) error { return syscall.Kill(os.Getpid(), syscall.SIGQUIT) },
	} {
		t.Run(name, func(t *testing.T) {
			user, terminal, mode := openTerminal(t)
			before, ended := mode(), make(chan error, 1)
			go func() {
				ended <- refreshTop(t.Context(), terminal, terminal, newTopReport(&gatewaypb.LoadReport{}),
					func(ctx context.Context) (*topReport, error) { <-ctx.Done(); return nil, ctx.Err() })
			}()
			if _, err := bufio.NewReader(user).ReadString('\r'); err != nil {
				t.Fatal(err)
			}
			if mode() == before {
				t.Fatal("the terminal is not in raw mode")
			}
			if err := end(user); err != nil {
				t.Fatal(err)
			}
			if err := <-ended; err != nil {
				t.Fatal(err)
			}
			if after := mode(); after != before {
				t.Errorf("the terminal's mode is %+v, want %+v", after, before)
			}
		})
	}
}

func TestTopSuspendsWithTheTerminalRestored(t *testing.T) {
	user, terminal, mode := openTerminal(t)
	before, quit, suspended := mode(), make(chan struct{}), make(chan unix.Termios, 1)
	restore := quitOnKey(terminal, func() { close(quit) }, func() { suspended <- mode() })
	defer restore()
	if _, err := user.WriteString("\x1aq"); err != nil {
		t.Fatal(err)
	}
	select {
	case <-quit:
	case <-time.After(time.Minute):
		t.Fatal("q has no effect after Ctrl-Z")
	}
	if len(suspended) == 0 || <-suspended != before {
		t.Error("Ctrl-Z has not suspended the process with the terminal's former mode")
	}
	if mode() == before {
		t.Error("the terminal is not in raw mode after the suspension")
	}
}

// openTerminal returns both ends of a new pseudo-terminal, and a function that reads its mode.
func openTerminal(t *testing.T) (user, terminal *os.File, mode func() unix.Termios) {
	check := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	user, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	check(err)
	t.Cleanup(func() { user.Close() })
	check(unix.IoctlSetPointerInt(int(user.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetInt(int(user.Fd()), unix.TIOCGPTN)
	check(err)
	terminal, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	check(err)
	t.Cleanup(func() { terminal.Close() })
	return user, terminal, func() unix.Termios {
		m, err := unix.IoctlGetTermios(int(terminal.Fd()), unix.TCGETS)
		check(err)
		return *m
	}
}
