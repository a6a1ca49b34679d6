package session

import "time"

const (
	// longCommitMin is the base commit time from which a path is long. On a shorter path,
	// Config.InflightPayloadsMax payloads carry as much as the log can take.
	longCommitMin = 10 * time.Millisecond
	// baseLifetime is how long a base commit time is valid. A path gets longer when a near voter fails.
	baseLifetime = 20 * time.Second
	// backlogBytesMin is the amount in flight from which a further payload's commit time includes a backlog.
	backlogBytesMin = 1 << 20
	// While no backlog forms, the window grows in each commit time by what growthBytesPerSecond carries in that time,
	// within these limits. The growth is also the largest backlog that the window causes.
	growthBytesPerSecond           = 128 << 20
	growthBytesMin, growthBytesMax = 4 << 20, 12 << 20

	// On a long path, small payloads are sent spacingsPerCommit times per base commit time, but at least spacingMin apart.
	spacingsPerCommit = 32
	spacingMin        = 2 * time.Millisecond
	// longPayloadsMax limits the payloads in flight on a long path.
	longPayloadsMax = 128
	// stallExtensionMax limits how much later a silent store is left on a long path.
	stallExtensionMax = time.Second
)

// payload describes a payload in flight.
type payload struct {
	last uint64 // the number of its last command
	// sentAt is when that command was first sent, because an outcome can belong to any stream that has carried it.
	sentAt time.Time
	// bytesAhead and bytesInflight are the bytes in flight without and with this payload.
	bytesAhead, bytesInflight int
}

// path estimates how many bytes must be in flight to keep the log busy, in the manner of TCP Vegas and BBR.
//
// A commit time consists of a base, which the network and the syncs cause, and of the wait behind a backlog.
// Only the base calls for a larger window. A window that followed the whole commit time would add to the
// backlog, and so grow itself. The base is therefore the shortest recent commit time, and only a payload
// without a backlog ahead of it can raise the base.
type path struct {
	base   time.Duration
	baseAt time.Time
	// draining is set if the base has expired under a constant backlog. The next payload must then be sent alone.
	draining bool
	// backlogged is set if the last commit took more than one and a half times the base.
	backlogged bool
	// windowBytes is 0 unless the path is long.
	windowBytes int
}

// observe updates the estimate with a payload whose outcomes have arrived.
func (p *path) observe(sent payload, now time.Time) {
	took := now.Sub(sent.sentAt)
	expired := now.Sub(p.baseAt) > baseLifetime
	if took <= p.base || expired && sent.bytesAhead < backlogBytesMin {
		p.base, p.baseAt = took, now
		expired = false
	}
	p.draining = expired
	p.backlogged = took > p.base*3/2
	p.windowBytes = 0
	if p.long() {
		growth := min(max(p.base.Seconds()*growthBytesPerSecond, growthBytesMin), growthBytesMax)
		// The window shrinks by the share of the commit time that the payload spent behind a backlog.
		p.windowBytes = int((float64(sent.bytesInflight) + growth) * p.base.Seconds() / took.Seconds())
	}
}

func (p *path) long() bool { return p.base >= longCommitMin }

// spacing returns the time between two small payloads on a long path.
func (p *path) spacing() time.Duration { return max(p.base/spacingsPerCommit, spacingMin) }

// windowBytes implements Session.WindowBytes.
func (w *window) windowBytes() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return min(w.mu.path.windowBytes, w.config.InflightBytesMax)
}

// stallAfter returns how long a store may send no outcome. No store can send one before the base commit time has passed.
func (w *window) stallAfter() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.mu.path.long() {
		return w.config.StallAfter
	}
	return w.config.StallAfter + min(w.mu.path.base, stallExtensionMax)
}
