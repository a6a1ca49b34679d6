package watch

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// When a stream ends, clientv3 opens another one and resumes each watcher after its last response. For a quiet watcher
// that revision may be compacted. So the old gateway leaves a note that the watcher has no event from there up to a recent
// revision, and the next gateway starts the watcher after that one. A note states a fact about the history. It is therefore
// correct for any client with the same request, and a lost note only cancels a watcher as etcd would.

const (
	noteIDBytes = 16
	// findNoteMax limits the wait for a note.
	findNoteMax = 5 * time.Second
	// noteKept is how long a stream uses the note that it has found.
	noteKept = time.Minute
)

// Notes passes notes between gateways.
type Notes interface {
	// LeaveNotes returns nil if every gateway will find the notes.
	LeaveNotes(ctx context.Context, notes []*storepb.WatchNote) error
	// FindNote returns the note that has a watcher, or an error.
	FindNote(ctx context.Context, id []byte) (*storepb.WatchNote, error)
}

// noteID identifies the events that a watcher wants, from a start revision on.
type noteID [noteIDBytes]byte

func noteIDOf(epoch logid.Epoch, w want, start int64) noteID {
	key, end := w.span.Lo, w.span.Hi
	if w.span.Single() {
		end = ""
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %d %t %t %t %q %q", epoch, start, w.noPut, w.noDelete, w.span.Single(), key, end))
	return noteID(sum[:noteIDBytes])
}

// through returns the revision up to which a watcher has been given its events.
func (h *Hub) through(w *watcher) int64 {
	if w.state == synced {
		return h.current
	}
	return w.next - 1
}

// deniedID returns the ID with which a note says that the watcher of another ID has been denied.
func deniedID(id noteID) noteID {
	sum := sha256.Sum256(id[:])
	return noteID(sum[:noteIDBytes])
}

// noteOf describes the watchers of a stream. It omits a watcher that may get an event again, because the note would be false.
// A denied watcher has both its IDs, so that this note replaces an earlier one of the same watcher.
func (h *Hub) noteOf(s *stream) *storepb.WatchNote {
	note := &storepb.WatchNote{}
	add := func(id noteID, w *watcher) {
		note.Ids = append(note.Ids, id[:]...)
		note.Through = append(note.Through, h.through(w))
	}
	for w := range s.active() {
		for _, start := range w.resumePoints(w.progress) {
			if w.repeatsFrom(start) {
				continue
			}
			id := noteIDOf(h.epoch, w.want, start)
			add(id, w)
			if w.denied {
				add(deniedID(id), w)
			}
		}
	}
	return note
}

// indexNote returns the revisions of a note by watcher. It is empty if the note is malformed.
func indexNote(note *storepb.WatchNote) map[noteID]int64 {
	index := map[noteID]int64{}
	if len(note.GetIds()) == noteIDBytes*len(note.GetThrough()) {
		for i, through := range note.GetThrough() {
			index[noteID(note.Ids[i*noteIDBytes:])] = through
		}
	}
	return index
}

// sameWatchers reports whether two notes have the same IDs.
func sameWatchers(a, b *storepb.WatchNote) bool {
	return maps.EqualFunc(indexNote(a), indexNote(b), func(int64, int64) bool { return true })
}

// foundNote is the note of the stream that a new stream continues. It belongs to the stream's receiving goroutine.
type foundNote struct {
	through map[noteID]int64
	at      dueTime
	// missed is true if the last search has found nothing, so the client is probably not resuming after a hand-over.
	missed bool
}

// resumption says where a new watcher of clientv3 starts. The zero value leaves that to its request.
type resumption struct {
	// next is the first revision that may have an event. A compaction that the hub learns of later does not refuse the watcher.
	next int64
	// noted is true if next comes from a note.
	noted bool
	// alone is true if that note has no other watcher.
	alone bool
}

// resume searches for a note if a request is denied, or if its start revision is compacted or would need a read of the
// history. One note has all watchers of the old stream, so a client that resumes causes few searches.
func (s *stream) resume(h *Hub, r *pb.WatchCreateRequest, denied bool) resumption {
	if !s.resumes || h.deps.Notes == nil || r.StartRevision <= 0 {
		return resumption{}
	}
	h.mu.Lock()
	epoch, compacted, inRing := h.epoch, r.StartRevision < h.compact, r.StartRevision >= h.ring.first(h.current)
	h.mu.Unlock()
	if inRing && !compacted && !denied {
		return resumption{next: r.StartRevision}
	}
	if h.deps.Clock.Now()-s.note.at > noteKept {
		s.note = foundNote{}
	}
	id := noteIDOf(epoch, wantOf(r), r.StartRevision)
	through, found := s.note.through[id]
	if !found && (compacted || denied || !s.note.missed) {
		ctx, cancel := context.WithTimeout(s.rpc.Context(), findNoteMax)
		defer cancel()
		note, _ := h.deps.Notes.FindNote(ctx, id[:]) // after an error, the note is empty
		s.note = foundNote{through: indexNote(note), at: h.deps.Clock.Now()}
		through, found = s.note.through[id]
		s.note.missed = !found
	}
	if _, wasDenied := s.note.through[deniedID(id)]; !found || (denied && wasDenied) {
		return resumption{}
	}
	return resumption{next: max(r.StartRevision, through+1), noted: true, alone: len(s.note.through) == 1}
}
