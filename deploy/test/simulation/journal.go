package simulation

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"
)

// journal merges the logs of all processes and the schedule of faults. Times count from the start of the run.
type journal struct {
	text  slog.Handler
	began time.Time

	mu      sync.Mutex
	reached map[string]int
}

func newJournal(out io.Writer) *journal {
	j := &journal{began: time.Now(), reached: map[string]int{}}
	j.text = slog.NewTextHandler(out, &slog.HandlerOptions{ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey && a.Value.Kind() == slog.KindTime {
			a.Value = slog.StringValue(j.timeOf(a.Value.Time()))
		}
		return a
	}})
	return j
}

func (j *journal) timeOf(t time.Time) string { return fmt.Sprintf("%.4f", t.Sub(j.began).Seconds()) }

// logger returns the log of a machine's process. It is silent once the process has been killed.
func (j *journal) logger(m *machine, killed *atomic.Bool) *slog.Logger {
	return slog.New(handler{Handler: j.text, machine: m, killed: killed}).With("host", m.name)
}

// say adds a line of the schedule to the log.
func (j *journal) say(format string, args ...any) {
	slog.New(j.text).Warn(">>> " + fmt.Sprintf(format, args...))
}

// count records that a row of the recovery tables or a rare event was reached.
func (j *journal) count(row string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.reached[row]++
}

// result returns the simulated time and the decisions so far.
func (j *journal) result() Result {
	j.mu.Lock()
	defer j.mu.Unlock()
	return Result{Simulated: time.Since(j.began), Reached: maps.Clone(j.reached)}
}

// handler passes on the records above the debug level, and lets the machine examine all records.
type handler struct {
	slog.Handler
	machine *machine
	killed  *atomic.Bool
}

func (h handler) Enabled(context.Context, slog.Level) bool { return !h.killed.Load() }

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	for _, a := range attrs {
		if a.Key == "member" && !h.killed.Load() { // consensusd has opened a log
			h.machine.id.Store(new(a.Value.String()))
		}
	}
	h.Handler = h.Handler.WithAttrs(attrs)
	return h
}

func (h handler) Handle(ctx context.Context, r slog.Record) (err error) {
	if r.Level >= slog.LevelInfo {
		err = h.Handler.Handle(ctx, r)
	}
	h.machine.examine(r)
	h.machine.offerMoment(r.Message)
	return err
}
