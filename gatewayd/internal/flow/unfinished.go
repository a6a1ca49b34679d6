package flow

import (
	"cmp"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
)

const (
	// intakeAllowanceBytes is how much a connection may hold without being counted. Its buffers take as much.
	intakeAllowanceBytes = 64 << 10
	// readBytesMax limits one read, and thereby what a connection receives before it waits.
	readBytesMax = 32 << 10
	// readersMax is the number of connections that have a turn at the same time.
	readersMax = 4
	// turnBytesMin is how much a connection's memory must grow in each tick to keep its turn.
	turnBytesMin = 4 << 10
	// A connection is silent if it has sent less than silentBytesMax in silentTicks.
	silentBytesMax, silentTicks = 1 << 10, 4
	// turnDelayMax limits one wait for a turn. The connection is closed after it.
	turnDelayMax = 5 * time.Minute
	// ceilingBytesMin leaves room for one call with the largest headers that gRPC accepts.
	ceilingBytesMin = 80 << 20
)

// Unfinished limits the memory of requests that clients have not finished sending, and of the headers of calls in
// flight. gRPC and net/http buffer both for as long as the client likes. Unfinished is safe for concurrent use.
//
// A connection within intakeAllowanceBytes is never delayed or closed. The others follow these rules:
//
//  1. Up to a quarter of BytesMax, all connections are read.
//  2. Beyond that, a connection is read only during its turn. A turn ends when the connection releases memory, or
//     stops growing. Turns go in rotation to the longest waiting, the newest and the oldest connection. A burst of
//     connections that are about to stop therefore delays neither new clients nor established ones for long.
//  3. The largest connection with a turn is always read, so that some request can finish. The other turns are
//     suspended while the other connections that do not wait for a turn hold a third of BytesMax.
//  4. While connections wait, silent connections are closed, the largest first. They may keep an eighth of BytesMax.
//  5. Beyond BytesMax, connections are closed at once. One request of the maximum size always fits. The largest gRPC
//     connection counts half, because a client interleaves its concurrent requests, so that none finishes before the others.
type Unfinished struct {
	BytesMax int64
	// Log reports closed connections.
	Log *slog.Logger

	requestBytes atomic.Int64 // see Accommodate

	mu           sync.Mutex
	total        int64                // sum of the intakes' excess
	intakes      map[*intake]struct{} // with an excess
	readers      []*intake            // with a turn
	waiting      []*intake            // blocked without a turn, in order of arrival
	waitingBytes int64                // sum of their excess
	turns        int                  // given out so far
	ticking      bool                 // a call of tick is scheduled
}

// Accommodate makes room for one request message of the given size, in gRPC or JSON, whatever BytesMax is.
func (u *Unfinished) Accommodate(messageBytes int64) {
	u.requestBytes.Store(2 * jsonFactor * messageBytes)
}

// Listener returns a listener whose connections u can delay and close. It must lie below TLS.
func (u *Unfinished) Listener(l net.Listener) net.Listener {
	return wrapping{l, func(conn net.Conn) net.Conn { return &intake{Conn: conn, limit: u, accepted: time.Now()} }}
}

// wrapping is a listener that wraps each connection.
type wrapping struct {
	net.Listener
	wrap func(net.Conn) net.Conn
}

func (l wrapping) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.wrap(conn), nil
}

// intake is a client's socket, and the account of the memory that its requests hold.
type intake struct {
	net.Conn
	limit    *Unfinished
	accepted time.Time

	held     atomic.Int64
	received atomic.Int64 // bytes from the socket
	serving  atomic.Int32 // complete JSON requests, whose client has nothing more to send
	reading  atomic.Bool  // Read waits for the client
	delayed  atomic.Int32 // reads that wait for a turn
	closed   atomic.Bool
	// interleaves is true for a gRPC connection.
	interleaves atomic.Bool

	// The mutex of limit guards the remaining fields.
	excess      int64         // held beyond the allowance
	grown       int64         // growth of excess since the last tick
	waits       bool          // it is in Unfinished.waiting
	resume      chan struct{} // nil unless Read is blocked
	heard       int64         // received when silentTicks was last reset
	silentTicks int
}

// intakeOf returns the socket of a connection, or nil if conn is nil or does not come from Unfinished.Listener.
func intakeOf(conn net.Conn) *intake {
	c, _ := listener.Find[*intake](conn)
	return c
}

// NetConn implements the contract of listener.Find.
func (c *intake) NetConn() net.Conn { return c.Conn }

// Read implements net.Conn. It waits after it has read, so that only a client that is sending takes a turn.
func (c *intake) Read(b []byte) (int, error) {
	c.reading.Store(true)
	n, err := c.Conn.Read(b[:min(len(b), readBytesMax)])
	c.reading.Store(false)
	c.received.Add(int64(n))
	if n > 0 && !c.mayContinue() {
		return 0, net.ErrClosed
	}
	return n, err
}

// mayContinue waits until the server may process more of the connection's bytes, and reports whether the connection is
// still open. It is true for a nil intake.
func (c *intake) mayContinue() bool {
	if c == nil {
		return true
	}
	if c.held.Load() > intakeAllowanceBytes {
		c.wait()
	}
	return !c.closed.Load()
}

// wait returns when the connection may be read, or is closed. The two ends of a relay can wait at the same time.
func (c *intake) wait() {
	u := c.limit
	u.mu.Lock()
	if u.mayReadLocked(c) {
		u.mu.Unlock()
		return
	}
	if c.resume == nil {
		c.resume = make(chan struct{})
		if !slices.Contains(u.readers, c) {
			u.enqueueLocked(c)
		}
	}
	resume := c.resume
	u.settleLocked()
	u.mu.Unlock()
	c.delayed.Add(1)
	defer c.delayed.Add(-1)
	select {
	case <-resume:
	case <-time.After(turnDelayMax):
		u.mu.Lock()
		defer u.mu.Unlock()
		u.evictLocked(c, "it has waited too long")
		u.settleLocked()
	}
}

// Close implements net.Conn.
func (c *intake) Close() error {
	c.closed.Store(true)
	c.recount()
	return c.Conn.Close()
}

// add changes the memory that the connection holds. It ignores a nil intake.
func (c *intake) add(bytes int64) {
	if c == nil || bytes == 0 {
		return
	}
	held := c.held.Add(bytes)
	if max(held, held-bytes) > intakeAllowanceBytes {
		c.recount()
	}
}

// recount applies the rules after a change of held or closed.
func (c *intake) recount() {
	u := c.limit
	u.mu.Lock()
	defer u.mu.Unlock()
	u.countLocked(c)
	for u.exceededLocked() {
		u.evictLocked(u.victimLocked(), "the limit is exceeded")
	}
	u.settleLocked()
}

// exceededLocked reports whether rule 5 applies.
func (u *Unfinished) exceededLocked() bool {
	beyond := u.total - max(u.BytesMax, u.requestBytes.Load(), ceilingBytesMin)
	if beyond <= 0 {
		return false
	}
	for c := range u.intakes {
		if c.interleaves.Load() && c.excess/2 >= beyond {
			return false
		}
	}
	return true
}

// countLocked updates the excess of c. A smaller excess ends the turn of c.
func (u *Unfinished) countLocked(c *intake) {
	excess := max(c.held.Load()-intakeAllowanceBytes, 0)
	if c.closed.Load() {
		excess = 0
	}
	change := excess - c.excess
	c.excess, c.grown, u.total = excess, c.grown+change, u.total+change
	if c.waits {
		u.waitingBytes += change
	}
	if change < 0 {
		u.endTurnLocked(c)
	}
	if excess == 0 {
		delete(u.intakes, c)
		u.resumeLocked(c)
		c.silentTicks = 0
		return
	}
	if u.intakes == nil {
		u.intakes = map[*intake]struct{}{}
	}
	u.intakes[c] = struct{}{}
}

// mayReadLocked implements rules 1 to 3.
func (u *Unfinished) mayReadLocked(c *intake) bool {
	if c.excess == 0 || u.total <= u.BytesMax/4 {
		return true
	}
	return slices.Contains(u.readers, c) && (u.hasRoomLocked() || c == slices.MaxFunc(u.readers, byExcess))
}

// hasRoomLocked reports whether further connections may grow beside the largest one with a turn.
func (u *Unfinished) hasRoomLocked() bool {
	return len(u.readers) == 0 || u.total-u.waitingBytes-slices.MaxFunc(u.readers, byExcess).excess <= u.BytesMax/3
}

// settleLocked must follow each change. It gives out turns, resumes connections, and schedules a tick if one is needed.
func (u *Unfinished) settleLocked() {
	if u.total <= u.BytesMax/4 {
		for len(u.waiting) > 0 {
			u.resumeLocked(u.waiting[0])
		}
	} else if !u.ticking {
		u.ticking = true
		time.AfterFunc(tickInterval, u.tick)
	}
	for len(u.waiting) > 0 && len(u.readers) < readersMax && u.hasRoomLocked() {
		c := u.nextLocked()
		u.dequeueLocked(c)
		u.readers = append(u.readers, c)
		u.turns++
	}
	for _, c := range u.readers {
		if c.resume != nil && u.mayReadLocked(c) {
			u.resumeLocked(c)
		}
	}
}

// nextLocked returns the waiting connection that gets the next turn.
func (u *Unfinished) nextLocked() *intake {
	switch u.turns % 3 {
	case 0:
		return u.waiting[0]
	case 1:
		return slices.MaxFunc(u.waiting, byAcceptance)
	}
	return slices.MinFunc(u.waiting, byAcceptance)
}

func (u *Unfinished) enqueueLocked(c *intake) {
	c.waits, u.waiting = true, append(u.waiting, c)
	u.waitingBytes += c.excess
}

func (u *Unfinished) dequeueLocked(c *intake) {
	if c.waits {
		place := slices.Index(u.waiting, c)
		c.waits, u.waiting = false, slices.Delete(u.waiting, place, place+1)
		u.waitingBytes -= c.excess
	}
}

func (u *Unfinished) resumeLocked(c *intake) {
	u.dequeueLocked(c)
	if c.resume != nil {
		close(c.resume)
		c.resume, c.grown = nil, turnBytesMin // the turn outlasts the current tick
	}
}

func (u *Unfinished) endTurnLocked(c *intake) {
	turn := slices.Index(u.readers, c)
	if turn < 0 {
		return
	}
	u.readers = slices.Delete(u.readers, turn, turn+1)
	if c.resume != nil {
		u.enqueueLocked(c)
	}
}

func (u *Unfinished) tick() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.ticking = false
	var silent []*intake
	blocked := false
	for c := range u.intakes {
		if c.resume == nil && c.grown < turnBytesMin {
			u.endTurnLocked(c)
		}
		c.grown = 0
		blocked = blocked || c.resume != nil
		if c.countSilence() {
			silent = append(silent, c)
		}
	}
	if blocked {
		u.closeSilentLocked(silent)
	}
	u.settleLocked()
}

// countSilence records one tick, and reports whether the connection is silent. A tick counts only if the gateway
// waits for the client.
func (c *intake) countSilence() bool {
	received := c.received.Load()
	if received-c.heard >= silentBytesMax || c.serving.Load() > 0 {
		c.heard, c.silentTicks = received, 0
		return false
	}
	if !c.reading.Load() || c.resume != nil {
		return false
	}
	c.silentTicks++
	return c.silentTicks >= silentTicks
}

// closeSilentLocked implements rule 4.
func (u *Unfinished) closeSilentLocked(silent []*intake) {
	slices.SortFunc(silent, byExcess)
	var kept int64
	for _, c := range silent {
		kept += c.excess
		if kept > u.BytesMax/8 {
			u.evictLocked(c, "it has stopped sending")
		}
	}
}

// victimLocked chooses the connection for rule 5. If the connections with a turn hold half of the total, that is the
// largest of them. Otherwise it is the newest of the large other ones, which spares a slow client from a later burst.
func (u *Unfinished) victimLocked() *intake {
	others := u.total
	for _, c := range u.readers {
		others -= c.excess
	}
	if others <= u.total/2 {
		return slices.MaxFunc(u.readers, byExcess)
	}
	mean := others / int64(len(u.intakes)-len(u.readers))
	large := slices.DeleteFunc(slices.Collect(maps.Keys(u.intakes)), func(c *intake) bool {
		return c.excess < mean/2 || slices.Contains(u.readers, c)
	})
	return slices.MaxFunc(large, byAcceptance)
}

func byExcess(a, b *intake) int     { return cmp.Compare(a.excess, b.excess) }
func byAcceptance(a, b *intake) int { return a.accepted.Compare(b.accepted) }

// evictLocked closes a connection. Neither gRPC nor net/http has another way to drop a part of a request.
func (u *Unfinished) evictLocked(c *intake, reason string) {
	held := c.held.Load()
	c.closed.Store(true)
	u.countLocked(c)
	go func() { // both calls can block
		_ = c.Conn.Close() // the connection may be closed already
		u.Log.Warn("closed a client connection because unfinished requests hold too much memory; raise --memory-budget if its requests are intended",
			"client", c.RemoteAddr().String(), "reason", reason, "held_bytes", held)
	}()
}
