package handover

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/proto/storepb"
)

const (
	// idBytes is the length of a watcher's ID in a note.
	idBytes = 16
	// noteTTL is the time in which a client must resume.
	noteTTL = time.Minute
	// watchersMax limits the watchers of all notes, which need about 80 bytes each.
	watchersMax = 200_000
)

// notes finds the latest note of each watcher.
type notes struct {
	queue    []keptNote // oldest first
	latest   map[[idBytes]byte]*storepb.WatchNote
	watchers int
}

type keptNote struct {
	note   *storepb.WatchNote
	expiry time.Time
}

// LeaveNotes keeps notes for noteTTL. It keeps none of them if one is malformed or too large.
func (b *Board) LeaveNotes(_ context.Context, r *storepb.LeaveNotesRequest) (*storepb.LeaveNotesResponse, error) {
	for _, note := range r.Notes {
		if n := len(note.Through); n == 0 || n > watchersMax || len(note.Ids) != n*idBytes {
			return nil, status.Errorf(codes.InvalidArgument, "quartet: a note has %d revisions and %d bytes of IDs; it must describe 1 to %d watchers",
				n, len(note.Ids), watchersMax)
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, note := range r.Notes {
		b.notes.add(note)
		b.notes.trim()
		b.announce(note)
	}
	time.AfterFunc(noteTTL, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.notes.trim()
	})
	return &storepb.LeaveNotesResponse{}, nil
}

// FindNote returns the latest note that has a watcher, or an empty note.
func (b *Board) FindNote(_ context.Context, r *storepb.FindNoteRequest) (*storepb.WatchNote, error) {
	if len(r.Id) != idBytes {
		return nil, status.Errorf(codes.InvalidArgument, "quartet: the ID of a watcher has %d bytes instead of %d", len(r.Id), idBytes)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if note := b.notes.latest[[idBytes]byte(r.Id)]; note != nil {
		b.announce(note)
		return note, nil
	}
	return &storepb.WatchNote{}, nil
}

func (b *Board) announce(note *storepb.WatchNote) {
	if b.Moving != nil {
		b.Moving(slices.Min(note.Through))
	}
}

func (n *notes) add(note *storepb.WatchNote) {
	if n.latest == nil {
		n.latest = map[[idBytes]byte]*storepb.WatchNote{}
	}
	for id := range slices.Chunk(note.Ids, idBytes) {
		n.latest[[idBytes]byte(id)] = note
	}
	n.queue = append(n.queue, keptNote{note, time.Now().Add(noteTTL)})
	n.watchers += len(note.Through)
}

// trim drops the notes that have expired, and the oldest ones beyond watchersMax.
func (n *notes) trim() {
	for len(n.queue) > 0 && (n.watchers > watchersMax || !time.Now().Before(n.queue[0].expiry)) {
		oldest := n.queue[0].note
		for id := range slices.Chunk(oldest.Ids, idBytes) {
			if n.latest[[idBytes]byte(id)] == oldest {
				delete(n.latest, [idBytes]byte(id))
			}
		}
		n.watchers -= len(oldest.Through)
		n.queue[0] = keptNote{}
		n.queue = n.queue[1:]
	}
	if len(n.queue) == 0 {
		*n = notes{} // a map does not shrink
	}
}
