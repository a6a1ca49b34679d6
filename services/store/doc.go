// Package store defines the contract of the Store service, which stored implements. It also provides
// Reader, a client that batches small reads and fails over between stores.
//
// A store is the replicated state machine: it applies the Raft log and holds the keys, their history, the
// leases, and the users and roles. Its state is a deterministic function of the log. Two stores that have
// applied the same log return the same responses at every position. The storage engine, restarts and the
// batching of entries make no difference. storetest.Run checks an implementation against this contract.
//
// The errors named below are in package errs, unless they are etcd's. Package consensus defines positions
// and epochs.
//
// # Outcomes
//
// An outcome is the result of one command of a session (see package session). Every command has one
// outcome, which is the same at every store. The stream reports the sequence numbers above AfterSeq in
// order. Each number has one of these results:
//
//   - APPLIED without an error. Revision is the store's revision after the command, and Body is etcd's
//     response without its header.
//   - APPLIED with an error. The state machine rejected the command and nothing changed. Error is etcd's
//     error text. Two other texts are possible. ErrUnknownSession means that the session was not open, and
//     the same number may be reported again. ErrOutcomeTooLarge means that the command did take effect but
//     this store did not build its response; a faster store might have built it in time.
//   - LOST. The command was applied, but this store no longer has the result, for example because it has
//     restarted. Another store may still have the result.
//   - GAP. The command was rejected because an earlier number has not arrived. The proposer resends its
//     commands, starting at the first number without an outcome.
//
// The first message is sent immediately and identifies the session. If the store does not know the session
// yet, the call waits for it. If the session is closed, the call sends the outcomes that the store still
// has and fails with ErrUnknownSession. If the session is closed during the call, the stream first reports
// rejected commands for a short time. No command above the field Last of the final batch was applied or
// will be applied.
//
// # Confirmation
//
// A store is unconfirmed until its position is in its member's log, and a leader has accepted that log. Its status and
// its heartbeats say so. An unconfirmed store may hold entries that the cluster has abandoned after a rollback of
// disks. It serves reads without a minimum position. All other reads wait, and so do Outcomes, History, Follow and
// the lease feed.
//
// # Reads
//
// Read serves batches of small reads. Each batch names a minimum position and a minimum revision, and the
// store waits for both as long as the stream is open. The store's own position must reach both the index and the
// term. A position of an older epoch fails with ErrNotReady.
// Each read gets one response, in any order. A RANGE or TXN is evaluated at a single revision, which the response
// contains. If a response is too large or needs too much work, the store sets Large and the caller must
// use Scan. Within one process, a store may evaluate reads of single keys inside the caller's Send (see package
// receive). Send waits for a position or for the disk only if more than 128 batches have unanswered reads.
//
// Scan streams a range at one revision, in key order unless the request sets another order. A chunk has at
// most ChunkBytes, except that a single key may exceed this size. The last chunk contains etcd's fields
// more and count. The call fails with etcd's errors, and ErrCompacted may occur between two chunks. If the
// request contains a Read, Scan streams the encoded response of that read in pieces, whose Keys add up to its
// key-values. Such a read, and a sorted or filtered range, fail with ErrAnswerTooLarge if the store cannot hold them.
//
// If ReadResult.Body or ScanChunk.Kvs comes from the ChunkPool, it belongs to the receiver, which may release it. The store
// must not use such a buffer after Send.
//
// # Events and leases
//
// History streams the events of a key range from revision From to revision To, as they were published.
// Revisions ascend, and the events of one revision are in the order of their operations. Through is the
// last revision that has been read completely, and it advances even if no event matched. A large revision
// spans several chunks, and Through reaches it in the last chunk. Deletions at the compact revision are
// included. PrevKv is absent if the previous revision has been compacted. A Retained request ignores
// compactions that the store has not begun to purge.
//
// Follow streams the change feed (see package bus) after a position, in order and without gaps. An idle
// stream carries a heartbeat every 100 ms. For the zero position, the store sends a heartbeat with its
// current position, or a summary of the keys that have changed after the position Since. The call fails with
// ErrFollowBehind if the next batch is no longer in memory. A batch that is too large to keep comes as a summary
// of its keys if the caller accepts summaries, and otherwise fails the call in the same way.
//
// Leases streams all leases as of one position, and then every change in order. The position advances with
// each applied batch, even if no lease has changed. The call fails with ErrFollowBehind if the caller does
// not keep up. LeaseFeed.Subscribe streams the same data. It reports a position without changes at the
// interval that the caller sets, or as soon as the store has applied a position that the caller has requested.
// On request it also previews the committed commands that the store has not applied yet (LeaseChanges.previewed).
//
// If a store has reported a log position, or has served a read with that minimum position, a later Follow from
// the zero position or a later lease stream starts at that position or after it. This does not hold for revisions,
// because a read can return a revision of an entry that the store is still applying. The position can move back
// when the store restarts, rebuilds its index or replaces its state.
//
// # Copies of the state
//
// Export is the sending side of a state transfer. It streams the whole state at one position, which is
// MinIndex or later: the uncompacted history of the keys, and the newest version of all other rows. Rows
// are sent in order. The CRC in each chunk covers all chunks so far, which reveals a missing, repeated or
// corrupt chunk. For 30 seconds after a stream breaks, Resume continues it from the same state. After that
// the call fails with ErrExportGone. It fails with ErrTooManyRequests if too many exports are running.
//
// Snapshot streams a bbolt database in etcd's format as of one revision. The database includes the keys,
// their history since the compact revision, and the leases. The store writes it to a file first, so the
// first chunk is delayed. The call fails with ErrTooManyRequests while another snapshot is running.
//
// # Status and maintenance
//
// Observe sends the applied position immediately and then every cluster.AliveEvery. Gateways and lessors
// avoid a store that stops sending or that stays behind the other stores.
//
// Hash returns the same value on every store for the same revision and compact revision. With
// before_compaction, a compaction at the requested revision does not change the value.
//
// Reclaim returns immediately, and the store frees the space of purged data in the background.
//
// WaitCompacted returns when the store has purged the data that a compaction made unreachable.
//
// # When a store does not serve
//
// In the following states, GetStatus responds and every other call fails with ErrNotReady.
//
// State transfer. A store reads the log from the consensusd of its local member. If Deliver fails there
// with ErrLogTruncated or ErrLogMismatch, the store cannot continue from its state and copies the state of
// another member's store. GetStatus reports Filling. The store takes the members' store addresses and the
// leader from the status of its local consensusd, and requires an export that reaches at least the index
// First-1 of that status. A joining member must therefore report these values while its log is still
// empty. After the transfer, the store calls Deliver with the position of the copy and reports that
// position as synced.
//
// Rebuilding. A store that rebuilds its index or converts its data format behaves as during a state
// transfer. GetStatus also names the work in Activity.
//
// Fenced. A store is fenced if it is corrupt or if its hash or revision differs from the majority. GetStatus
// reports the reason in Fenced. The store stays fenced until it has repaired itself, and then clears its
// CORRUPT alarm.
//
// # What is not guaranteed
//
// Follow and Outcomes report applied entries. These entries are committed in the log, but the store may not
// have synced them. After a power failure the store applies them again.
//
// A lagging store serves a request that names no minimum position from its current state. A caller that
// needs monotonic reads passes the highest revision that it has seen (see Floor).
package store
