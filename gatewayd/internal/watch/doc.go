// Package watch implements etcd's Watch service. A watcher that is up to date receives events from the change
// feed. A watcher that is behind receives them from a ring of recent revisions or from a store's history.
//
// # Guarantees
//
// A watcher receives every event in its key range from its start revision on, in order and exactly once. All events
// of a transaction are in one response, which is split only if the watcher allows fragments or if the response does
// not fit in memory (streamed.go). If that is impossible, the watcher is canceled as compacted or its stream ends.
// A client that does not read delays no other client. No event reaches a client that could not read it with
// a new request (access.go).
//
// A response with events has all of the watcher's events up to the revision of its header. The only exception is etcd's:
// a backlog is split after 1,000 revisions, and such a response has the current revision. A backlog is also split at the
// limits of memory and of a read, and the header is then below the next event.
//
// # Stages
//
//  1. Accept (accept.go): the hub appends each revision of a batch to the ring and advances current, the newest
//     revision. A gap in the change feed makes the synced watchers unsynced, so they lose no events. If the store has
//     omitted the events of a large batch, that applies only to the watchers of the changed keys. These watchers
//     may read compacted revisions that the store has not purged yet.
//  2. Dispatch (dispatch.go): the hub looks up the watchers of each event by key (index.go). The events of a
//     revision are encoded once and shared by all watchers (encode.go).
//  3. Offer (outbox.go): the hub adds the response to the bounded outbox of the client's stream. If the response
//     does not fit there or in the memory budget of all streams (budget.go), the watcher becomes a victim.
//  4. Wake (wake.go): after several revisions the hub wakes the senders. It wakes the senders of one connection
//     together, so that their responses need few writes.
//  5. Send (stream.go): the stream's goroutine writes the responses to the client. If more are waiting than
//     etcd would queue, it merges the consecutive ones of a watcher (coalesce.go).
//
// Catch-up (catchup.go) runs beside these stages. Unsynced watchers at similar revisions form a cohort, which
// shares one reader (reader.go) of the ring or of a store's history. Every second cohort forms around the watcher that
// is furthest behind and the others around an arbitrary watcher, so no watcher starves. A cohort's watchers become
// synced when the reader reaches current. While many watchers are created at old revisions, most of their reads are
// deferred, so that they share them (burst.go).
//
// A stream of clientv3 is handed over when the gateway sheds load, is cut off or stops (handover.go). The hub predicts where
// the client will resume (resume.go), and leaves a note for the next gateway (note.go).
//
// # States of a watcher
//
//	          create, start > current
//	create ──────────────────────────────▶ synced ◀──────────┐ read up to current
//	   │ start <= current                  │  │ gap          │
//	   ▼                                   │  ▼              │
//	unsynced ◀──────────────────────── victim (outbox full)  │
//	   │  ▲    outbox drained              ▲                 │
//	   ▼  │ reader failed or ended early   │ outbox full     │
//	reading ─────────────────────────────────────────────────┘
//
// The created response may have a revision that the gateway has served, but that the change feed has not delivered yet.
// A watcher that starts at or before that revision is early until current reaches it, and then becomes unsynced.
// A watcher is doubted from the first event that its client may not read. It becomes unsynced if the permission returns in time.
//
// # Invariants
//
//  1. A watcher's next field is the lowest revision whose events it has not been given. All earlier events are in
//     its stream's outbox or have been sent, and no later event is. For a synced watcher, next is current+1, or
//     the start revision if that is higher.
//  2. The ring holds every revision from its first revision to current.
//  3. A stream sends responses in the order in which the hub produced them. The created response precedes all events,
//     and no event follows the canceled response. A progress response at revision R follows all events up to R.
//     Fragments are never interleaved.
//  4. A progress response reports a revision below the watcher's next, so it never runs ahead of events.
//  5. Encoded data is shared and never modified.
//
// # Goroutines
//
// One lock guards the watchers, the ring, the index and the cohorts. Its holder never waits for a client or a store.
// The caller of Accept dispatches the batch itself. Hub.Run handles the requests of streams, the results of readers
// and the timers. At most Config.HistoryReadersMax reader goroutines see only immutable cohort descriptions and ring
// entries, and pass their matches to the hub. Each client stream has a receiving and a sending goroutine. The
// stream shares only its outbox with the hub, and the outbox has its own lock.
package watch
