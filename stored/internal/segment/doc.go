// Package segment is an append-only log of records in checksummed files. A store keeps every
// version of every row here, once, in the order in which it was applied.
//
// A record's address is its sequence number. A rewrite drops records but keeps the numbers of the
// others, so an index that holds addresses never has to change when space is reclaimed.
//
// # Format
//
// The directory holds a manifest, segments and dictionaries:
//
//	MANIFEST        JSON of the type manifest, then its CRC-32C
//	00000001.seg    blocks of records, then a footer if the segment is sealed
//	8bed4f2b.dict1  a compression dictionary, then its CRC-32C, which is also its ID and its name
//	8bed4f2b.dict2  a copy of that file
//
// The manifest lists the segments in order with their durable lengths, and the position in the Raft
// log that these bytes amount to. Only the last segment may lack a footer.
//
// Open ignores all other bytes and files, but keeps them. Usually a crash has left them, and the store
// replays their content from the Raft log. If the manifest was rolled back, they may be the only copy of
// the data. The first Append, Seal or Rewrite removes them, so a store calls these methods only after
// the Raft log has accepted its position.
//
// A block holds about 4 KiB of records, or one larger record. Integers are big-endian:
//
//	uint32   length of the payload, plus the flag 1<<31 if it is compressed
//	uint32   CRC-32C of the payload, continued from the flag
//	payload
//
// A record's numbers are unsigned varints. The first three are differences from the previous record
// of the block, so every block can be decoded alone:
//
//	sequence number, stamp, revision
//	kind (one byte)
//	length of the name
//	0, or 1 + the offset at which the value contains the name
//	length of the value
//	name, unless the value contains it
//	value
//
// The footer is one more block. Its payload is a sparse index with three varints for each block:
// the offset, the first sequence number and the last revision, each as the difference from the
// previous block. It is read when the segment is first used.
//
// # Compression
//
// A block is compressed before it is written, if it has a large value and shrinks by a third. Its payload is then:
//
//	varint   the first sequence number
//	uint32   the ID of a dictionary, or 0
//	the records, as one S2 block
//
// A dictionary is a sample of earlier blocks, and is durable before its first use. Segments share
// dictionaries, so their memory does not grow with the log. Sealing counts uncompressed bytes, which
// limits the work of opening or rewriting a segment.
//
// A Packer and a Loader move records to another log (pack.go). The records keep their sequence numbers, so most
// compressed blocks stay unchanged. The blocks are thereby part of the protocol between stores.
//
// Data format 2 has no compressed blocks and is otherwise the same. The first Sync or Rewrite raises
// the number in its manifest to 3.
//
// # Corruption
//
// A wrong checksum, a short or missing file and a lasting read error are all engine.ErrCorrupt.
// OpenCorrupt finds the intact blocks of such a log, with one segment in memory at a time. The manifest
// also lists some earlier marks, so that a store can return to a position before the corruption.
//
// # Concurrency
//
// One goroutine calls Append and Mark, or uses a Loader. Any goroutine may call the other methods. Files are read with
// pread, so an I/O error is returned and never raises a signal. A Reader holds no file and no lock between calls.
//
// Append only copies a record into a batch of blocks in memory, where readers find it. A worker goroutine compresses
// each full batch and trains the dictionary (workers.go). Workers touch no file. A later Append writes the finished
// batches in order, and Mark and Seal wait for all batches. Another goroutine passes the written bytes to the disk in
// small steps (writeback.go), so that a Sync does not delay the syncs of the Raft log.
package segment
