package raftlog

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

const readBufferBytes = 256 << 10

// recovery reads the segments in order and rebuilds the index.
type recovery struct {
	l     *Log
	batch []pending // records of a batch whose end was not seen yet
	stale []*segment

	torn   int64 // bytes cut from the tail
	synced int64 // the offset up to which the segment that was read last is known to be durable
}

// pending is a record of an unfinished batch.
type pending struct {
	record
	off  int64
	head entryHead
	slot slot
}

// recover carries out Open. It reads the last unbroken run of segments, applies each whole batch, and checks
// the result. Only then does it change the disk: it discards a torn write, makes everything that it has read
// durable, finishes an interrupted rotation, and removes the files that are no longer needed.
func (l *Log) recover(names []string) (err error) {
	seqs, tmps := sortNames(names)
	run := lastRun(seqs)
	r := &recovery{l: l}
	defer func() {
		if err != nil {
			for _, s := range append(r.stale, l.mu.index.segments...) {
				err = errors.Join(err, s.release())
			}
		}
	}()
	var sealed bool
	var end int64
	for k, seq := range run {
		s, err := l.openSegment(segmentName(seq), seq)
		if err != nil {
			return err
		}
		if end, sealed, err = r.segment(s, k == len(run)-1); err != nil {
			return l.unlessSalvaging(err)
		}
	}
	last, lastSynced, lastEnd := l.mu.index.active(), r.synced, end
	if sealed {
		if end, err = r.successor(tmps); err != nil {
			return l.unlessSalvaging(err)
		}
	}
	if err := r.check(end); err != nil || l.salvage {
		return l.unlessSalvaging(err)
	}
	if sealed {
		// The successor gets its name only after the seal is durable.
		if err = last.rewriteTail(lastSynced, lastEnd); err == nil {
			err = l.reveal(l.mu.index.active())
		}
		if err != nil {
			return fmt.Errorf("raftlog: finish rotation in %s: %w", l.o.Dir, err)
		}
	}
	if err := r.settle(end); err != nil {
		return err
	}
	return r.sweep(seqs, run, tmps)
}

func sortNames(names []string) (seqs, tmps []uint64) {
	for _, name := range names {
		seq, tmp, ok := segmentSeq(name)
		switch {
		case !ok:
		case tmp:
			tmps = append(tmps, seq)
		default:
			seqs = append(seqs, seq)
		}
	}
	slices.Sort(seqs)
	return seqs, tmps
}

// lastRun is the longest tail of seqs without a gap. What lies before a gap
// was being removed, or check finds that entries are missing.
func lastRun(seqs []uint64) []uint64 {
	k := len(seqs) - 1
	for k > 0 && seqs[k-1]+1 == seqs[k] {
		k--
	}
	return seqs[k:]
}

func (l *Log) openSegment(name string, seq uint64) (*segment, error) {
	path := filepath.Join(l.o.Dir, name)
	f, err := l.openFile(path)
	if err != nil {
		return nil, fmt.Errorf("raftlog: open segment: %w", err)
	}
	s := newSegment(l.o.Dir, seq, f)
	s.path = path
	return s, nil
}

// segment applies one segment, sets r.synced, and returns the end of the segment's last whole batch.
func (r *recovery) segment(s *segment, last bool) (end int64, sealed bool, err error) {
	x := &r.l.mu.index
	first := len(x.segments) == 0
	x.push(s)
	size, err := s.file.Size()
	if err != nil {
		return 0, false, fmt.Errorf("raftlog: %s: %w", s.path, err)
	}
	rd := bufio.NewReaderSize(io.NewSectionReader(s.file, 0, size), int(min(size, readBufferBytes)))
	off := int64(0)
	var buf []byte
	for !sealed {
		var rec record
		var ok bool
		if rec, buf, ok, err = readRecord(rd, buf, s.seq, off, size); err != nil {
			return 0, false, fmt.Errorf("raftlog: read %s: %w", s.path, err)
		}
		if !ok {
			break
		}
		if err := r.hold(rec, off); err != nil {
			return 0, false, damaged(s.path, off, "%v", err)
		}
		off += int64(rec.size)
		if rec.end {
			sealed = rec.typ == recordSeal
			if err := r.apply(s, first && end == 0); err != nil {
				return 0, false, err
			}
			end = off
			if s.headerEnd == 0 {
				s.headerEnd = end
			}
			r.synced = max(s.headerEnd, rec.synced) // see invariants 2 and 3
		}
	}
	r.batch = r.batch[:0]
	if sealed {
		return end, true, nil
	}
	return end, false, r.judge(s, end, off, size, last)
}

// readRecord reads the record at off; ok is false when there is no valid one.
func readRecord(rd *bufio.Reader, buf []byte, seq uint64, off, size int64) (record, []byte, bool, error) {
	head, err := rd.Peek(headerBytes)
	if err != nil {
		return record{}, buf, false, notEOF(err)
	}
	n := recordSize(head)
	if n == 0 || int64(n) > size-off {
		return record{}, buf, false, nil
	}
	buf = slices.Grow(buf[:0], n)[:n]
	if _, err := io.ReadFull(rd, buf); err != nil {
		return record{}, buf, false, notEOF(err)
	}
	rec, ok := parse(buf, seq, off)
	return rec, buf, ok, nil
}

func notEOF(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return nil
	}
	return err
}

// hold keeps a record until its batch is whole.
func (r *recovery) hold(rec record, off int64) error {
	p := pending{record: rec, off: off}
	if rec.typ == recordEntry {
		head, data, err := rec.entry()
		if err != nil {
			return err
		}
		p.head, p.slot, p.payload = head, slot{off: uint32(off), data: uint32(len(data))}, nil
	} else {
		p.payload = bytes.Clone(rec.payload)
	}
	r.batch = append(r.batch, p)
	return nil
}

// judge decides what the end of the valid records in s means: nothing, a torn
// write, or damage. A write is torn only if it was never durable, and every
// record says up to where the segment was durable when it was written: damage
// is what lies before that mark of any valid record behind it.
func (r *recovery) judge(s *segment, end, off, size int64, last bool) error {
	if end == 0 || !last {
		return damaged(s.path, off, "expected a valid record")
	}
	if off >= size {
		r.torn = max(r.torn, off-end)
		return nil
	}
	return r.scan(s, end, off, size)
}

// scan reads a segment from end on. It measures a torn write, and fails if a valid record proves that off was synced.
// Most of a preallocated segment is zeros, so it skips such chunks with a vectorized count.
func (r *recovery) scan(s *segment, end, off, size int64) error {
	buf := make([]byte, min(readBufferBytes, size-end))
	for at := end; at < size; at += readBufferBytes {
		chunk := buf[:min(readBufferBytes, size-at)]
		if n, err := s.file.ReadAt(chunk, at); err != nil && !(errors.Is(err, io.EOF) && n == len(chunk)) {
			return fmt.Errorf("raftlog: read %s: %w", s.path, err)
		}
		if bytes.Count(chunk, []byte{0}) == len(chunk) {
			continue
		}
		r.torn = at + int64(len(bytes.TrimRight(chunk, "\x00"))) - end
		// A record's magic is in its second eight bytes.
		for i := 0; i+alignment <= len(chunk); i += alignment {
			start := at + int64(i) - alignment
			if binary.LittleEndian.Uint16(chunk[i:]) != magic || start < end {
				continue
			}
			rec, ok, err := s.recordAt(start, size)
			if err != nil {
				return err
			}
			if ok && rec.synced > end {
				return damaged(s.path, off, "the record is invalid, although the segment was synced up to offset %d (according to the record at offset %d)", rec.synced, start)
			}
		}
	}
	return nil
}

// recordAt reads what may be a record in a file of this size.
func (s *segment) recordAt(off, size int64) (record, bool, error) {
	rd := bufio.NewReaderSize(io.NewSectionReader(s.file, off, size-off), headerBytes)
	rec, _, ok, err := readRecord(rd, nil, s.seq, off, size)
	if err != nil {
		return record{}, false, fmt.Errorf("raftlog: read %s: %w", s.path, err)
	}
	return rec, ok, nil
}

// apply applies a whole batch.
func (r *recovery) apply(s *segment, first bool) error {
	for i := range r.batch {
		p := &r.batch[i]
		if err := r.record(s, p, first); err != nil {
			return damaged(s.path, p.off, "%v", err)
		}
	}
	r.batch = r.batch[:0]
	return nil
}

func (r *recovery) record(s *segment, p *pending, first bool) (err error) {
	m := &r.l.mu
	if (p.typ == recordSegment) != (p.off == 0) {
		return errors.New("the segment header is missing or misplaced")
	}
	switch p.typ {
	case recordSegment:
		return r.header(s, p, first)
	case recordMeta:
		m.meta = p.payload
	case recordHardState:
		m.hs, err = p.hardState()
	case recordSnapshot:
		return r.snapshot(p, first)
	case recordReset:
		return r.reset(p)
	case recordEntry:
		if err := m.index.check(p.head.index, p.head.term); err != nil {
			return err
		}
		m.index.add(p.head.index, p.head.term, p.slot)
	case recordSeal:
		if len(p.payload) != 8 || binary.LittleEndian.Uint64(p.payload) != s.seq+1 {
			return errors.New("the seal record does not name the next segment")
		}
	}
	return err
}

func (r *recovery) header(s *segment, p *pending, first bool) error {
	seq, last, lastTerm, err := p.segment()
	if err != nil {
		return err
	}
	x := &r.l.mu.index
	if seq != s.seq {
		return fmt.Errorf("the file holds segment %x", seq)
	}
	if first {
		x.last, s.first = last, last+1
		if last > 0 {
			x.runs = append(x.runs, run{last, lastTerm})
		}
	}
	if x.last != last || x.term(last) != lastTerm {
		return fmt.Errorf("the segment starts after entry %d of term %d, but the previous segment ends with entry %d of term %d", last, lastTerm, x.last, x.term(x.last))
	}
	return nil
}

func (r *recovery) snapshot(p *pending, first bool) error {
	snap, index, term, err := decodeSnapshot(p.payload)
	if err != nil {
		return err
	}
	x := &r.l.mu.index
	if index < x.base || index > x.last {
		return fmt.Errorf("the snapshot at index %d is outside the entries %d to %d", index, x.base, x.last)
	}
	if known := x.term(index); !first && known != 0 && known != term {
		return fmt.Errorf("the snapshot at index %d has term %d, but the entry has term %d", index, term, known)
	}
	r.l.mu.snap = snap
	r.stale = append(r.stale, x.forget(index, term)...)
	return nil
}

func (r *recovery) reset(p *pending) error {
	snap, index, term, err := decodeSnapshot(p.payload)
	if err != nil {
		return err
	}
	r.l.mu.snap = snap
	r.l.mu.index.reset(index, term)
	r.stale = append(r.stale, r.l.mu.index.forget(index, term)...)
	return nil
}

func decodeSnapshot(b []byte) (snap *raftpb.Snapshot, index, term uint64, err error) {
	snap = &raftpb.Snapshot{}
	if err := proto.Unmarshal(b, snap); err != nil {
		return nil, 0, 0, fmt.Errorf("snapshot: %w", err)
	}
	return snap, snap.GetMetadata().GetIndex(), snap.GetMetadata().GetTerm(), nil
}

// check holds what must be true of the log as a whole.
func (r *recovery) check(end int64) error {
	m := &r.l.mu
	x := &m.index
	if s := x.segments[0]; s.first > x.base+1 {
		return damaged(s.path, 0, "entries %d to %d are missing, because the segments before this one are missing", x.base+1, s.first-1)
	}
	if m.hs.commit > x.last {
		return damaged(x.active().path, end, "entry %d was committed, but the log ends at entry %d", m.hs.commit, x.last)
	}
	if err := r.l.checkWatermark(x.active(), end); err != nil {
		return err
	}
	// The commit index is not always synced; the snapshot's is.
	if m.hs != (hardState{}) {
		m.hs.commit = max(m.hs.commit, x.base)
	}
	return nil
}

// successor reads the segment that a crash after sealing the last one left
// under its temporary name.
func (r *recovery) successor(tmps []uint64) (end int64, err error) {
	sealed := r.l.mu.index.active()
	next := sealed.seq + 1
	if !slices.Contains(tmps, next) {
		return 0, damaged(sealed.path, sealed.headerEnd, "the segment is sealed and the next one, %s, is missing", segmentName(next))
	}
	s, err := r.l.openSegment(segmentName(next)+tmpSuffix, next)
	if err != nil {
		return 0, err
	}
	end, _, err = r.segment(s, true)
	s.path = filepath.Join(r.l.o.Dir, segmentName(next))
	return end, err
}

// settle prepares the active segment for writing. Afterwards everything before end is durable, and a mark
// that says so is followed by zeros.
func (r *recovery) settle(end int64) error {
	s := r.l.mu.index.active()
	size, err := s.file.Size()
	if err == nil && r.torn > 0 {
		r.l.o.Log.Info("discarded a torn write at the end of the log", "file", s.path, "offset", end, "bytes", r.torn)
		err = s.file.Truncate(end)
		size = end
	}
	r.l.fitDisk(size)
	if err == nil && size < r.l.w.segmentBytes {
		err = s.file.Allocate(r.l.w.segmentBytes)
	}
	if err == nil {
		err = s.rewriteTail(r.synced, end)
	}
	if err == nil {
		err = r.l.syncNames()
	}
	if err != nil {
		return fmt.Errorf("raftlog: prepare %s for writing: %w", s.path, err)
	}
	r.l.w.pos, r.l.w.synced = end, end
	if err := r.l.openWatermark(); err != nil {
		return err
	}
	return r.l.mark()
}

// sweep removes files that the log no longer needs.
func (r *recovery) sweep(seqs, run, tmps []uint64) error {
	r.l.remove(r.stale)
	r.stale = nil
	names := make([]string, 0, len(tmps))
	for _, seq := range seqs[:len(seqs)-len(run)] {
		names = append(names, segmentName(seq))
	}
	for _, seq := range tmps {
		if seq != r.l.mu.index.active().seq {
			names = append(names, segmentName(seq)+tmpSuffix)
		}
	}
	for _, name := range names {
		if err := r.l.o.FS.Remove(filepath.Join(r.l.o.Dir, name)); err != nil {
			return fmt.Errorf("raftlog: remove a leftover file: %w", err)
		}
	}
	x := &r.l.mu.index
	r.l.o.Log.Info("log recovered", "first", x.base+1, "last", x.last, "term", x.term(x.last), "current-term", r.l.mu.hs.term, "segments", len(x.segments))
	return nil
}
