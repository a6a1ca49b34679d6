package pebble

import (
	"fmt"
	"log/slog"
	"os"
)

// logger receives Pebble's messages and its fatal errors.
type logger struct {
	*slog.Logger
	fatal  chan error    // Open receives from it
	opened chan struct{} // closed when Open has succeeded
}

func (l logger) Infof(format string, args ...any) { l.Debug("pebble: " + fmt.Sprintf(format, args...)) }

func (l logger) Errorf(format string, args ...any) {
	l.Error("pebble: " + fmt.Sprintf(format, args...))
}

// Fatalf is called when Pebble cannot continue, for example after a failed write to its manifest.
func (l logger) Fatalf(format string, args ...any) {
	l.stop(fmt.Errorf("pebble: %s", fmt.Sprintf(format, args...)))
}

// stop never returns, because Pebble would continue with files in an unknown state. During Open, it
// makes Open return err. After Open it ends the process: Pebble may hold its locks here, so every call
// of the engine would block.
func (l logger) stop(err error) {
	select {
	case l.fatal <- err:
		select {}
	case <-l.opened:
		l.Error("the engine cannot continue; the process exits", "err", err)
		os.Exit(1)
	}
}
