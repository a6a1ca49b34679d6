package transfer

import (
	"context"
	"time"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

const (
	// The local Raft log is slow if one of its recent writes has taken slowLogWrite.
	slowLogWrite = 2 * time.Millisecond
	// logCheckInterval is the interval between two requests for the state of the log, and the timeout of each.
	logCheckInterval = 100 * time.Millisecond
	// While the log is slow, a transfer pauses for yieldFactor times as long as it has read, and for at most
	// yieldPauseMax at once. A transfer therefore always finishes.
	yieldFactor   = 3
	yieldPauseMax = 100 * time.Millisecond
)

// LocalStatus returns the status of the local consensusd.
type LocalStatus func(context.Context) (*consensuspb.Status, error)

// yielder leaves most of the disk's time to the Raft log while the log's writes are slow. Its pauses are proportional
// to the time that the reads take, so they hardly delay a transfer from the page cache.
type yielder struct {
	local     LocalStatus
	slow      bool
	checked   time.Time
	readSince time.Time
}

// beginRead notes that the transfer begins to read the next chunk.
func (y *yielder) beginRead() { y.readSince = time.Now() }

// endRead notes that the transfer has read a chunk, and pauses if the log is slow.
func (y *yielder) endRead(ctx context.Context) error {
	took := time.Since(y.readSince)
	if time.Since(y.checked) >= logCheckInterval {
		y.slow = y.logIsSlow(ctx)
		y.checked = time.Now()
	}
	if !y.slow {
		return nil
	}
	return clock.Sleep(ctx, min(yieldFactor*took, yieldPauseMax))
}

// logIsSlow returns false if consensusd does not respond, because the transfer must not depend on it.
func (y *yielder) logIsSlow(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, logCheckInterval)
	defer cancel()
	status, err := y.local(ctx)
	return err == nil && time.Duration(status.SlowestWrite) >= slowLogWrite
}
