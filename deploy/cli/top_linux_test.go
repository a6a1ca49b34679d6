package cli

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"syscall"
	"testing"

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
			check := func(err error) {
				if t.Helper(); err != nil {
					t.Fatal(err)
				}
			}
			user, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
			check(err)
			defer user.Close()
			check(unix.IoctlSetPointerInt(int(user.Fd()), unix.TIOCSPTLCK, 0))
			number, err := unix.IoctlGetInt(int(user.Fd()), unix.TIOCGPTN)
			check(err)
			terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
			check(err)
			defer terminal.Close()
			mode := func() unix.Termios {
				m, err := unix.IoctlGetTermios(int(terminal.Fd()), unix.TCGETS)
				check(err)
				return *m
			}

			before, ended := mode(), make(chan error, 1)
			go func() {
				ended <- refreshTop(t.Context(), terminal, terminal, newTopReport(&gatewaypb.LoadReport{}),
					func(ctx context.Context) (*topReport, error) { <-ctx.Done(); return nil, ctx.Err() })
			}()
			_, err = bufio.NewReader(user).ReadString('\r')
			check(err)
			if mode() == before {
				t.Fatal("the terminal is not in raw mode")
			}
			check(end(user))
			check(<-ended)
			if after := mode(); after != before {
				t.Errorf("the terminal's mode is %+v, want %+v", after, before)
			}
		})
	}
}
