// Package backup writes a continuous backup of a cluster to a target, and restores any revision from it.
//
// # Layout
//
// A chain is one uninterrupted history of the source. The target holds these objects:
//
//	writer                                     the owner of the target, its heartbeat, and the head of its chain
//	CHAIN/manifest                             the bases of the chain, and its head when the manifest was written
//	CHAIN/successor                            the next chain, and whether it descends from this one; see successor.go
//	CHAIN/bases/REVISION-TIME-AUTH.base        a snapshot; AUTH is a hash of the version of the users and roles
//	CHAIN/auth/REVISION-TIME-AUTH.auth         an auth file: the users and roles after a change
//	CHAIN/changes/A/B/LAST-FIRST-T1-T2.changes the revisions FIRST to LAST, which arrived from T1 to T2
//	restores/REVISION-STATE-MEMBER             the revision at which a restored member starts; see bump.go
//
// CHAIN is chain-NUMBER-TIME-CLUSTER-RANDOM. A and B are the leading digits of LAST, so a folder holds at most 10,000
// files. The names alone give the restorable ranges. file.go describes the envelope of every object, and changes.go the
// contents of a change file.
//
// # Invariants
//
//  1. A change file holds whole revisions, and the files of a chain have no gap. If the source cannot continue the
//     chain, the writer begins a new chain.
//  2. Change files may overlap, because a paused writer can complete an upload after a takeover. Overlapping files hold
//     the same events, so the target needs no conditional write.
//  3. A base is uploaded after the changes up to its revision, and after a check that it has the chain's history.
//     The first base is uploaded together with the changes that follow it. Readers ignore the chain until then.
//  4. The manifest and the writer object name only files that were uploaded. A reader loads both before it lists a
//     chain, so a file that they name and the listing lacks is missing.
//  5. Pruning removes bases from the manifest before it deletes a file. Readers ignore all files that precede the
//     manifest's oldest base, so an interrupted pruning leaves no broken chain. If the target refuses the manifest,
//     the files go first, and readers report them as missing until the manifest is written.
//  6. No part of a file is used before the checksum of the whole file has been verified.
//  7. All files with contents in a chain are encrypted to the same recipients, or none is encrypted.
//  8. The writer buffers a revision only if it was written at most authCheckInterval after a check of the users and
//     roles, and after an auth file has been uploaded for any change that the check found. Later files and the head
//     name that auth file, so readers notice if it is missing.
//
// # Precision
//
// Keys are exact at every revision. A revision's time is the time at which it reached the writer, on the writer's
// clock. Lease changes are stored with the next revision, so a lease without keys may be absent from a restore, or
// be restored after its end and expire again. Users and roles are those of the newest auth file at the point, unless
// the base is newer.
package backup
