package session

import "time"

const (
	// longCommitMin is the base commit time from which a path is long. On a shorter path,
	// Config.InflightPayloadsMax payloads carry as much as the log can take.
	longCommitMin = 10 * time.Millisecond
	// A base commit time expires at the next multiple of baseLifetime, because a path gets longer when a near voter fails.
	// All sessions then measure at the same time, so that none takes the backlog of the others for its base.
	baseLifetime = 20 * time.Second
	// backlogBytesMin is the amount in flight from which a further payload's commit time includes a backlog.
	backlogBytesMin = 1 << 20
	// While no backlog forms, the window grows in each commit time by what growthBytesPerSecond carries in that time,
	// within these limits. The growth is also the largest backlog that the window causes.
	growthBytesPerSecond           = 128 << 20
	growthBytesMin, growthBytesMax = 4 << 20, 12 << 20

	// On a long path, small payloads are sent spacingsPerCommit times per base commit time, within these limits. The
	// upper limit matters after an outage, when a single long commit has become the base.
	spacingsPerCommit      = 32
	spacingMin, spacingMax = 2 * time.Millisecond, 25 * time.Millisecond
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
	// draining is set if the base has expired under a constant backlog. The next payloads must then be sent alone.
	draining bool
	// lastAlone is set if the session had no backlog ahead of the last payload.
	lastAlone bool
	// backlogged is set if the last commit took more than one and a half times the base.
	backlogged bool
	// windowBytes is 0 unless the path is long.
	windowBytes int
}

// observe updates the estimate with a payload whose outcomes have arrived.
func (p *path) observe(sent payload, now time.Time) {
	took := now.Sub(sent.sentAt)
	expired := now.Truncate(baseLifetime).After(p.baseAt)
	alone := sent.bytesAhead < backlogBytesMin
	// The first payload after a backlog can still wait behind the backlog of other sessions.
	renews := expired && alone && (p.lastAlone || p.baseAt.IsZero())
	p.lastAlone = alone
	if took <= p.base || renews {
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
func (p *path) spacing() time.Duration {
	return min(max(p.base/spacingsPerCommit, spacingMin), spacingMax)
}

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
