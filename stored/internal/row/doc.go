// Package row is the layout of a store's state as rows: which keys
// there are and what their values hold. The stamp of a row is not part of its
// key; the row store keeps it.
//
//	m                        meta: where the state stands as a whole
//	mh                       the epoch and the history ID of the followed log
//	k <key>                  the key's key-value (an encoded mvccpb.KeyValue),
//	                         or a tombstone
//	h <revision>             history: the stamp that made the revision, the
//	                         chained hash, and the changed keys in order
//	h <revision> <part>      more changed keys of a revision that has many; the
//	                         part is 4 bytes
//	s <session>              an open session
//	l <lease>                a lease's record
//	a <lease> <key>          the key is attached to the lease
//
// Numbers in keys are 8 bytes, big endian, so that rows stand in their order.
// A row that is gone (a deleted key, a revoked lease, a detached key, a closed
// session) is a tombstone: an empty value. It is a row like any other, so what
// was there before stays readable at earlier stamps until it is purged.
// In data format 1 the attachments of a lease that ended have no tombstones, so an
// attachment counts only while the lease that it was written for is there (Lease.Owns).
//
// Every (key, stamp) has one value, which is a function of the log alone,
// except that m and s rows need not be written at every stamp that changes
// them: they are written once for each checkpoint, at its stamp. They are exact
// there, and are read only there.
package row
