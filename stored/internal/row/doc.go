// Package row defines how a store's state is encoded as rows: the keys that exist, and the contents of
// their values. The row store records each row's stamp, which is not part of the key.
//
//	m                        meta: the revision and the totals of the state
//	mc                       the latest compaction; see Compaction
//	mh                       the epoch and the history ID of the followed log
//	mo                       the origin: the data from which the followed log began
//	k <key>                  an encoded mvccpb.KeyValue
//	h <revision>             history: the revision's stamp, the chained hash, and the
//	                         changed keys in order
//	h <revision> <part>      further changed keys of a large revision; the part is 4 bytes
//	s <session>              an open session
//	l <lease>                a lease's record
//	a <lease> <key>          the attachment of a key to a lease
//	g <name>                 a registered gateway
//	p <kind> <name>          a user, a role or the authentication settings
//
// Numbers in keys are 8 bytes, big-endian, so that rows sort in numeric order.
//
// A removed row (a deleted key, a revoked lease, a detached key, a closed session) is a tombstone, which
// is a version with an empty value. The earlier versions stay readable at their stamps until they are
// purged. In data format 1 the attachments of an ended lease have no tombstones, so an attachment is
// valid only while the lease for which it was written exists (Lease.Owns).
//
// Each pair of key and stamp has one value, which depends only on the log. The meta and session rows
// are an exception: they are written once for each checkpoint, at its stamp, instead of at every change.
// They are correct only at those stamps, so starts, state transfers and snapshots begin at a checkpoint.
package row
