package daemon

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// gatedOutput blocks writes until open is closed.
type gatedOutput struct {
	open chan struct{}
	mu   sync.Mutex
	text strings.Builder
}

func (o *gatedOutput) Write(record []byte) (int, error) {
	<-o.open
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.Write(record)
}

func (o *gatedOutput) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String()
}

func TestStalledLogOutputDoesNotBlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const records = 3000
		out := &gatedOutput{open: make(chan struct{})}
		log, flush := (&LogFlags{}).NewQueued(t.Context(), out, nil)
		start, droppedBefore := time.Now(), droppedLogRecords.Load()
		for i := range records {
			log.Info("numbered", "i", i, "padding", strings.Repeat("x", 1000))
		}
		if waited := time.Since(start); waited != logWaitMax {
			t.Errorf("logging waited for %v, want %v", waited, logWaitMax)
		}
		if flush() {
			t.Error("flush reports that a stalled output is idle")
		}

		close(out.open)
		if !flush() {
			t.Error("flush reports that the output is still busy")
		}
		dropped := int(droppedLogRecords.Load() - droppedBefore)
		lines := strings.Split(strings.TrimSpace(out.String()), "\n")
		kept, report := lines[:len(lines)-1], lines[len(lines)-1]
		if dropped == 0 || len(kept)+dropped != records || !strings.HasSuffix(report, fmt.Sprint("count=", dropped)) {
			t.Errorf("of %d records, %d were written and %d dropped; the last line is %.200q", records, len(kept), dropped, report)
		}
		for i, line := range kept {
			if !strings.Contains(line, fmt.Sprintf(" i=%d ", i)) {
				t.Fatalf("line %d is %.80q", i, line)
			}
		}

		// A record is at the output when the call returns, so a panic cannot lose it.
		log.Info("last words")
		if !strings.Contains(out.String(), "last words") {
			t.Error("logging did not wait for an output that has recovered")
		}
	})
}
