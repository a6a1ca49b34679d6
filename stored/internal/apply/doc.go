// Package apply is the state machine. It computes the store's state after each entry of the Raft log.
//
// The state is a deterministic function of the log. No result depends on a clock or a random number.
// The only I/O is appending rows and reading the rows that the keyspace does not cache.
//
// # Stages of a command
//
//  1. Decode. An entry's payload holds the commands of one session. Decoding does not copy them, so
//     any bytes that outlive the command must be copied.
//  2. Check the sequence number. A number at or below the session's last one is a duplicate and is
//     skipped. The next number is applied. A higher number is rejected as a gap.
//  3. Assign a stamp. The command takes the next stamp, whether or not it writes.
//  4. Evaluate. Alarms, permissions, compares and key ranges are checked against the state before
//     the stamp. A command that fails here gets etcd's error and writes nothing.
//  5. Write. The changes of the command form one revision. They go to the row store first, and then
//     to the keyspace, where readers see them.
//  6. Record the outcome for the proposer. Ranges in a transaction are only validated here. They are
//     read when the outcome is sent, so only the store that the proposer listens to does that work.
//
// # Kinds of commands
//
// The table in kinds.go describes each kind once: its protocol version, the alarms that refuse it, its permission
// check, the function that applies it, and its preview. A command whose row is missing or incomplete is refused as
// unknown. A new kind needs a row, and a case in the generator of TestPreviewAgreesWithMachine. Tests fail until it has
// both. Its proposer must also set the protocol version in the batch (services/session).
//
// # Invariants
//
//  1. Log indexes are contiguous. Stamps and revisions never decrease, and each revision is created
//     at exactly one stamp.
//  2. A command sees all earlier writes, either in the keyspace or in the row store.
//  3. A command that fails changes nothing except its session's sequence number.
//  4. All stores compute the same result for any payload. A payload that cannot be decoded counts as
//     an entry without commands, and a command whose body cannot be decoded is rejected. An entry that
//     needs a newer protocol stops the store, because skipping it would produce a different state.
//  5. Each lease of a LEASE_EXPIRE_V2 has its own revision. The leases of a LEASE_EXPIRE share a revision,
//     up to expireBytesMax of deleted keys. Each further revision of a command takes another stamp.
//  6. The limits on the state, such as the number of sessions and gateways, affect results. They are
//     therefore constants instead of flags, and changing one requires a new epoch.
//  7. A revision has one change for each key. If a transaction changes a key several times, its responses
//     show every change, but the rows and the events have only the last one.
//
// # Memory
//
// All sessions are in memory, and their number is limited. Up to leasesKnownMax lease records are
// cached. They are loaded on demand, and preloaded after a start by Machine.Recall. Keys are cached
// by the keyspace.
//
// One call of Apply holds at most heldBytesMax of previous versions and events. A delete, revocation or
// expiry beyond that limit becomes a sweep (sweep.go), which reads and writes its keys one at a time.
// The call then reports a summary of the changed keys instead of its events, and gateways read the events
// from the history. The rows, the hash and the responses are the same in both cases.
//
// # Cost of a transaction
//
// An operation finds the earlier changes of its transaction in an index (overlay.go). Its cost grows with the keys
// that exist in its range, but only logarithmically with the number of other operations. The counts of a
// response share their work (tally.go), and so do the comparisons (kv.AppendChoices).
//
// # Goroutines
//
// The package starts no goroutine. The pipeline's lock protects the Machine, which is not safe for
// concurrent use. A Preview (preview.go) inspects later entries on another goroutine.
package apply
