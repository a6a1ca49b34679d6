// Package bar shows the progress of a command on one line of a terminal. It writes nothing to pipes and
// files, so that the output of scripts and logs contains no control characters.
//
//	b := bar.New(cmd.ErrOrStderr())
//	err := work(b.Report)
//	b.Clear()
package bar

import (
	"io"
	"os"
	"sync"
	"time"

	"github.com/schollz/progressbar/v3"
	"golang.org/x/term"
)

const (
	drawEvery = 100 * time.Millisecond
	// parts is how finely a step is shown.
	parts = 1000
)

// Bar is safe for concurrent use.
type Bar struct {
	terminal io.Writer // nil: there is none
	mu       struct {
		sync.Mutex
		line   *progressbar.ProgressBar // nil while nothing is shown
		redraw *time.Timer
		step   string
		part   int64 // -1: not known
	}
}

// New returns a Bar that shows nothing yet.
func New(w io.Writer) *Bar {
	if f, ok := w.(*os.File); ok && term.IsTerminal(int(f.Fd())) {
		return &Bar{terminal: w}
	}
	return &Bar{}
}

// Report is a progress.Func. A step without a total is shown as a spinner with the
// time it has taken.
func (b *Bar) Report(step string, done, total int64) {
	if b.terminal == nil {
		return
	}
	part, end := int64(-1), int64(-1)
	if total > 0 {
		part, end = min(done*parts/total, parts-1), parts // a full bar would stand still
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	same := b.mu.line != nil && step == b.mu.step && part >= b.mu.part && (part < 0) == (b.mu.part < 0)
	if b.mu.step, b.mu.part = step, part; same {
		return
	}
	b.clearLocked()
	b.mu.line = progressbar.NewOptions64(end, progressbar.OptionSetWriter(b.terminal), progressbar.OptionSetWidth(24),
		progressbar.OptionSetDescription(step), progressbar.OptionSetSpinnerChangeInterval(0))
	b.drawLocked()
}

// drawLocked draws the line now and again and again, while it is the one shown.
func (b *Bar) drawLocked() {
	line := b.mu.line
	_ = line.Set64(max(b.mu.part, 0)) // a terminal that is gone stops no work
	line.Describe(b.mu.step)          // draws, also when only time has passed
	b.mu.redraw = time.AfterFunc(drawEvery, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		if b.mu.line == line {
			b.drawLocked()
		}
	})
}

// Clear empties the line, for what is printed next. A later Report shows it again.
func (b *Bar) Clear() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.clearLocked()
}

func (b *Bar) clearLocked() {
	if b.mu.line != nil {
		b.mu.redraw.Stop()
		_ = b.mu.line.Clear()
		b.mu.line = nil
	}
}
