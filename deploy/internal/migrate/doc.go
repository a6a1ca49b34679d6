// Package migrate builds the data directory of a new member from a running cluster, the source. It uses only the
// etcd API. Every new member runs its own migration, and the migrations do not communicate with each other.
//
// # Steps
//
//  1. Run imports a snapshot and applies the revisions after it.
//  2. Run compares all keys with the source, which still takes writes, and reports that it is ready.
//  3. The operator calls Freeze. It activates a CORRUPT alarm for a member ID that no member has. That alarm is the
//     only state in which etcd refuses puts, deletes, compactions and lease revocations, and still serves reads.
//  4. Run applies the last revision, copies the leases and the compact revision, and finishes the store.
//
// # Invariants
//
//  1. A migration writes nothing to the source, except for the alarm.
//  2. Run builds everything in a work directory inside the data directory (install.Migration), and deletes only what a
//     migration has built. A member does not start in a directory that contains this work directory.
//  3. Run publishes a store only if the source was frozen in the same state before and after the store was finished.
//  4. The new cluster's ID depends on the store's revision and digest. Members with different data therefore
//     reject each other, for example those of two different cut-overs.
//  5. The alarm does not block changes of users and roles, and some releases of etcd then accept them from any
//     client. The alarm's member ID therefore records the users and roles from before the freeze. Run publishes a
//     store only if its users and roles come from a snapshot that matches this record.
package migrate
