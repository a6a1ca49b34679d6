package session

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/commands"
)

// proposeStream is the sending side of a Propose stream.
type proposeStream interface {
	Send(*consensuspb.ProposeRequest) error
}

// setStream replaces the current stream, whose sender must not use the window any more. All commands in flight
// must be sent again. A nil stream means that there is none.
func (w *window) setStream(stream proposeStream) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.mu.stream, w.mu.drained, w.mu.callerBatch = stream, false, nil
	w.mu.cursor = 0
	w.mu.opening = false
	w.mu.payloads.Clear()
}

// queued is how many commands wait to be sent for the first time.
func (w *window) queued() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.mu.queue.Len()
}

// encode returns the request that proposes a batch. It needs no lock, because commands never change.
func (w *window) encode(b *logpb.Batch) *consensuspb.ProposeRequest {
	payload, err := proto.Marshal(b)
	if err != nil {
		panic("session: a batch does not marshal: " + err.Error()) // bytes fields only: cannot
	}
	w.metric.payloads.Inc()
	return &consensuspb.ProposeRequest{Payloads: [][]byte{payload}, Traces: marks(b)}
}

// take returns the sender's next batch, which may use the memory of scratch. If it returns nil, the sender
// waits for the channel wake.
func (w *window) take(scratch *logpb.Batch) (b *logpb.Batch) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case w.holdsBackLocked():
	case w.mu.identity.id == 0:
		b = w.takeOpenLocked()
	default:
		b = w.fillLocked(scratch)
	}
	w.mu.waiting = b == nil
	return b
}

// fillLocked puts the next commands of the stream into b and returns b. It returns nil if there are none.
func (w *window) fillLocked(b *logpb.Batch) *logpb.Batch {
	b.Session, b.Acked = w.mu.identity.id, w.mu.first-1
	b.FirstSeq = w.mu.first + uint64(w.mu.cursor)
	b.Commands, b.Needs = b.Commands[:0], 0
	bytesAhead, now := w.mu.inflightBytes, time.Now()
	for size := 0; len(b.Commands) < w.config.PayloadCommandsMax; {
		c := w.nextLocked(w.config.PayloadBytesMax-size, size == 0, now)
		if c == nil {
			break
		}
		size += cost(c)
		b.Commands = append(b.Commands, c)
		if protocol := commands.Protocol(c.Kind); protocol > 1 { // Needs stays 0 if every store knows the kind
			b.Needs = max(b.Needs, protocol)
		}
	}
	if len(b.Commands) == 0 {
		return nil
	}
	w.mu.drained, w.mu.lone = false, len(b.Commands) == 1
	w.mu.payloads.Push(payload{
		last: b.FirstSeq + uint64(len(b.Commands)) - 1, sentAt: w.mu.inflight.At(w.mu.cursor - 1).sentAt,
		bytesAhead: bytesAhead, bytesInflight: w.mu.inflightBytes,
	})
	return b
}

// holdsBackLocked reports whether the next payload must wait for an outcome, for more commands, or for a
// caller that is using the stream.
func (w *window) holdsBackLocked() bool {
	if w.mu.callerBatch != nil || w.mu.path.draining && w.mu.payloads.Len() > 0 {
		return true
	}
	return w.prefersBatchLocked() && !w.pathHasRoomLocked()
}

// prefersBatchLocked reports whether the queued commands should wait for more commands.
//
// Every payload costs each member a sync and several messages. So new commands are sent behind
// unanswered ones only when they are at least half as many. The rule never delays a command that
// has three or fewer ahead of it.
func (w *window) prefersBatchLocked() bool {
	if w.mu.payloads.Len() >= w.config.InflightPayloadsMax {
		return true
	}
	resending := w.mu.cursor < w.mu.inflight.Len()
	return !resending && w.mu.queue.Len()-w.mu.withdrawn < w.mu.unanswered/2
}

// pathHasRoomLocked reports whether the path is long and its window is not full. The wait for an outcome
// would then cost more than a further payload. Behind a backlog, small commands still wait, because
// further small payloads would only add to the work of busy members.
func (w *window) pathHasRoomLocked() bool {
	if w.mu.path.backlogged && w.queueIsSmallLocked() {
		return false
	}
	return w.mu.inflightBytes < w.mu.path.windowBytes && w.mu.payloads.Len() < longPayloadsMax
}

// queueIsSmallLocked reports whether commands are queued, and fill less than half of a payload.
func (w *window) queueIsSmallLocked() bool {
	return w.mu.queueBytes > 0 && w.mu.queueBytes < w.config.PayloadBytesMax/2
}

// batchingDelay returns how long the sender should wait for more commands. On a long path, this delay
// replaces the wait for an outcome.
func (w *window) batchingDelay() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.queueIsSmallLocked() || w.mu.payloads.Len() == 0 || !w.pathHasRoomLocked() || !w.prefersBatchLocked() {
		return 0
	}
	previous := w.mu.payloads.At(w.mu.payloads.Len() - 1)
	return w.mu.path.spacing() - time.Since(previous.sentAt)
}

// nextLocked takes the next command in flight that the current stream has not carried, or else the head of the queue.
// It returns nil if there is no such command, or if the command is larger than room and not the first of its payload.
func (w *window) nextLocked(room int, first bool, now time.Time) *logpb.Command {
	if w.mu.cursor == w.mu.inflight.Len() && !w.maybeLaunchLocked(room, first) {
		return nil
	}
	s := w.mu.inflight.At(w.mu.cursor)
	if s.call != nil && s.call.abandoned && s.command.Kind != logpb.Command_SESSION_CLOSE {
		// Else a write that timed out in a partition would land when that heals, on top of newer ones.
		w.mu.inflightBytes -= len(s.command.Body)
		s.command = &logpb.Command{}
	}
	if cost(s.command) > room && !first {
		return nil
	}
	s.sends++
	if s.sends == 1 {
		s.sentAt = now
	} else {
		w.metric.resent.Inc()
	}
	w.mu.cursor++
	return s.command
}

// maybeLaunchLocked gives the head of the queue the next number, if the limits allow it. An auth revision of another epoch
// is replaced by one that the stores refuse.
func (w *window) maybeLaunchLocked(room int, first bool) bool {
	for w.mu.queue.Len() > 0 && (*w.mu.queue.At(0)).abandoned {
		w.mu.queue.Pop()
		w.mu.withdrawn--
	}
	if w.mu.queue.Len() == 0 {
		return false
	}
	c := *w.mu.queue.At(0)
	size := cost(c.command)
	if size > room && !first {
		return false
	}
	if n := w.mu.inflight.Len(); n >= w.config.InflightCommandsMax || n > 0 && w.mu.inflightBytes+size > w.config.InflightBytesMax {
		return false
	}
	if c.callerEpoch != 0 && c.callerEpoch != w.epoch.Load() {
		c.command.AuthRevision = auth.OldestRevision
	}
	w.mu.queue.Pop()
	w.mu.queueBytes -= size
	w.mu.inflightBytes += size
	w.mu.unanswered++
	c.place = inflight
	w.mu.inflight.Push(slot{command: c.command, call: c})
	w.metric.commands.Inc()
	return true
}

// takeOpenLocked returns the batch that opens the session, or nil if the current stream does not need it.
func (w *window) takeOpenLocked() *logpb.Batch {
	if w.mu.opening || w.mu.stopped || !w.wantsOpenLocked() {
		return nil
	}
	w.mu.opening, w.mu.drained = true, false
	w.mu.identity.sentAt = cmp.Or(w.mu.identity.sentAt, time.Now())
	body, err := proto.Marshal(&logpb.SessionOpen{
		Nonce: w.mu.identity.nonce,
		Owner: w.config.Owner,
	})
	if err != nil {
		panic("session: an owner is not UTF-8: " + err.Error())
	}
	return &logpb.Batch{Commands: []*logpb.Command{{Kind: logpb.Command_SESSION_OPEN, Body: body}}}
}
