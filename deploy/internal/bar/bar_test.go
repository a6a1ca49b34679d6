package bar

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestOneLineFollowsTheWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var screen strings.Builder
		b := &Bar{terminal: &screen}
		line := func() string {
			time.Sleep(2*time.Second + drawEvery/2) // of the test's own clock
			b.mu.Lock()
			defer b.mu.Unlock()
			drawn := strings.TrimRight(screen.String(), "\r")
			return strings.TrimSpace(drawn[strings.LastIndex(drawn, "\r")+1:])
		}
		for _, c := range []struct {
			done, total int64
			want        string
		}{{0, 0, "[2s]"}, {1, 4, "25%"}, {3, 4, "75%"}, {9, 4, "99%"}, {2, 4, "50%"}} {
			b.Report("copying", c.done, c.total)
			if got := line(); !strings.Contains(got, "copying") || !strings.Contains(got, c.want) {
				t.Errorf("%d of %d: %q, want %s", c.done, c.total, got, c.want)
			}
		}
		b.Clear()
		if got := line(); got != "" {
			t.Errorf("left on the screen: %q", got)
		}
	})
}

func TestOnlyTerminalsAreDrawnOn(t *testing.T) {
	var pipe strings.Builder
	b := New(&pipe)
	b.Report("copying", 1, 2)
	if b.Clear(); pipe.Len() > 0 {
		t.Errorf("written: %q", &pipe)
	}
}
