package segment

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/stored/internal/checked"
	"github.com/quartet-kv/quartet/stored/internal/engine"
)

const (
	// DefaultBytes is the uncompressed size at which a segment is sealed.
	DefaultBytes = 32 << 20

	extension    = ".seg"
	manifestName = "MANIFEST"
	// format is the data format that is written. formatMin differs only in having no compressed blocks.
	format    = 3
	formatMin = 2
)

// manifest is the durable state of a Log.
type manifest struct {
	Format   int
	Position engine.Position
	// Next is the sequence number of the next record, and NextID the ID of the next segment.
	Next, NextID uint64
	// Stamp and Revision are those of the last record.
	Stamp    uint64
	Revision int64
	Segments []Info
	// Earlier has some of the marks since the last rewrite, oldest first.
	Earlier []Mark `json:",omitempty"`
}

// Mark is the end of the log at one moment. Sync makes the records before it durable.
type Mark struct {
	Position engine.Position
	// Next is the sequence number of the first record after the mark.
	Next uint64
	// Stamp and Revision are those of the last record before the mark.
	Stamp    uint64
	Revision int64

	tail Info // of the unsealed segment, if there is one
}

// Log is the sequence of all segments in one directory.
type Log struct {
	disk         vfs.FS
	dir          string
	segmentBytes int64
	dictionaries *dictionaries

	files  atomic.Pointer[[]*file] // ordered; replaced under appendMu
	nextID atomic.Uint64
	closed atomic.Bool

	compressor  compressor
	unmarked    atomic.Int64 // the bytes that were written since the last Mark
	writingBack atomic.Bool

	appendMu   sync.Mutex
	tail       *file // takes the next record; nil if the last segment is sealed
	end        Mark
	encoder    encoder // for the next batches
	dirtyBytes int64   // written since the last write-back began

	manifestMu filesys.Mutex // taken before appendMu
	synced     Mark
	earlier    []Mark

	// prepareWrite calls discardUnlisted once, before the first change of a file.
	prepareWrite func() error
}

// Create makes an empty log in dir.
func Create(disk vfs.FS, dir string) error {
	if err := disk.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return writeManifest(disk, dir, &manifest{Format: format, NextID: 1})
}

// Open opens the log in dir at its last Sync, and changes no file. It returns engine.ErrCorrupt if
// synced data is missing.
func Open(disk vfs.FS, dir string, segmentBytes int64) (*Log, error) {
	return openLog(disk, dir, segmentBytes, (*Log).openFile)
}

func openLog(disk vfs.FS, dir string, segmentBytes int64, openSegment func(*Log, Info) (*file, error)) (*Log, error) {
	m, err := readManifest(disk, dir)
	if err != nil {
		return nil, err
	}
	l := &Log{disk: disk, dir: dir, segmentBytes: segmentBytes, earlier: m.Earlier}
	if l.dictionaries, err = loadDictionaries(disk, dir); err != nil {
		return nil, err
	}
	l.compressor.trainer = &trainer{dictionaries: l.dictionaries, segmentBytes: segmentBytes}
	l.nextID.Store(m.NextID)
	l.end = Mark{Position: m.Position, Next: m.Next, Stamp: m.Stamp, Revision: m.Revision}
	var files []*file
	l.files.Store(&files)
	for _, info := range m.Segments {
		f, err := openSegment(l, info)
		if err != nil {
			return nil, errors.Join(err, l.Close())
		}
		for _, id := range info.Dictionaries {
			if dict, ok := l.dictionaries.all()[id]; ok {
				l.useEncoder(newEncoder(dict.content))
			}
		}
		if files = append(files, f); !info.sealed() {
			l.tail, l.end.tail = f, info
		}
	}
	l.synced = l.end
	tail := l.tail
	l.prepareWrite = sync.OnceValue(func() error { return l.discardUnlisted(m, tail) })
	// After a kill, the rename of the manifest may not be durable yet.
	if err := durable.SyncDirIn(disk, dir); err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return l, nil
}

func readManifest(disk vfs.FS, dir string) (*manifest, error) {
	path := disk.PathJoin(dir, manifestName)
	var raw []byte
	err := checked.RetryRead(func() (err error) { raw, err = checked.Read(disk, path); return err })
	if err != nil {
		return nil, err
	}
	m := &manifest{}
	if err := json.Unmarshal(raw, m); err != nil {
		return nil, fmt.Errorf("%w: %s: %w", engine.ErrCorrupt, path, err)
	}
	if m.Format < formatMin || m.Format > format {
		return nil, fmt.Errorf("%s has data format %d, and this program supports formats %d to %d", dir, m.Format, formatMin, format)
	}
	return m, nil
}

func writeManifest(disk vfs.FS, dir string, m *manifest) error {
	raw, err := json.Marshal(m)
	if err != nil {
		return err
	}
	return checked.Write(disk, disk.PathJoin(dir, manifestName), raw)
}

// discardUnlisted removes the segments and dictionaries that m does not list, and the bytes of tail
// after its listed length. tail may be nil.
func (l *Log) discardUnlisted(m *manifest, tail *file) error {
	if tail != nil {
		if err := tail.truncate(); err != nil {
			return err
		}
	}
	names, err := l.disk.List(l.dir)
	if err != nil {
		return err
	}
	listed := make(map[string]bool, len(m.Segments))
	for _, info := range m.Segments {
		listed[fileName(info.ID)] = true
	}
	for _, name := range names {
		if strings.HasSuffix(name, extension) && !listed[name] {
			if err := l.disk.Remove(l.disk.PathJoin(l.dir, name)); err != nil {
				return err
			}
		}
	}
	return l.dictionaries.retain(m.Segments, nil)
}

// Append adds a record and sets its Seq. A revision below that of the previous record is raised to
// it. The record can be read immediately, and Append does not keep its bytes. A later call writes the record, and
// returns the error if that fails. After an error from Append, Mark, Seal or Sync, the caller must close the log.
func (l *Log) Append(r *Record) error {
	l.appendMu.Lock()
	defer l.appendMu.Unlock()
	if r.Stamp < l.end.Stamp {
		return fmt.Errorf("segment: a record of stamp %d follows stamp %d", r.Stamp, l.end.Stamp)
	}
	r.Seq, r.Revision = l.end.Next, max(r.Revision, l.end.Revision)
	return l.appendToTail(r)
}

// appendNumbered adds a record whose numbers a Loader has checked.
func (l *Log) appendNumbered(r *Record) error {
	l.appendMu.Lock()
	defer l.appendMu.Unlock()
	return l.appendToTail(r)
}

// appendToTail adds a record with its numbers. The caller holds appendMu.
func (l *Log) appendToTail(r *Record) error {
	if err := l.openTail(r.Seq); err != nil {
		return err
	}
	if open := l.tail.openBatch(); open != nil && !open.fits(r) {
		if err := l.makeRoom(open); err != nil {
			return err
		}
	}
	l.tail.append(r)
	return l.advance(r.numbers())
}

// appendPacked adds a compressed block whose records a Loader has checked. plain is its uncompressed payload.
func (l *Log) appendPacked(stored, plain []byte) error {
	l.appendMu.Lock()
	defer l.appendMu.Unlock()
	first, _ := binary.Uvarint(plain)
	if err := l.openTail(first); err != nil {
		return err
	}
	if open := l.tail.openBatch(); open != nil {
		if err := l.makeRoom(open); err != nil {
			return err
		}
	}
	last, err := l.tail.appendPacked(stored, plain)
	if err != nil {
		return err
	}
	return l.advance(last)
}

// openTail makes sure that a segment can take the record with a sequence number. The caller holds appendMu.
func (l *Log) openTail(seq uint64) error {
	if l.closed.Load() {
		return engine.ErrClosed
	}
	if err := l.prepareWrite(); err != nil || l.tail != nil {
		return err
	}
	f, err := createFile(l.disk, l.dir, l.nextID.Add(1)-1, seq)
	if err != nil {
		return err
	}
	files := append(slices.Clone(*l.files.Load()), f)
	l.files.Store(&files)
	l.tail = f
	return nil
}

// advance moves the end of the log past a record, and seals the tail if it is full. The caller holds appendMu.
func (l *Log) advance(last numbers) error {
	l.end.Next, l.end.Stamp, l.end.Revision = last.seq+1, last.stamp, last.revision
	if l.tail.info.PlainBytes() < l.segmentBytes {
		return nil
	}
	return l.sealTail()
}

// Seal ends the last segment, so that it can be rewritten after the next Sync.
func (l *Log) Seal() error {
	l.appendMu.Lock()
	defer l.appendMu.Unlock()
	if err := l.prepareWrite(); err != nil {
		return err
	}
	return l.sealTail()
}

func (l *Log) sealTail() error {
	if l.tail == nil {
		return nil
	}
	if err := l.flushTail(); err != nil {
		return err
	}
	tail := l.tail
	l.tail = nil
	return tail.seal()
}

// UnmarkedBytes returns how many bytes of blocks the files have received since the last Mark.
func (l *Log) UnmarkedBytes() int64 { return l.unmarked.Load() }

// Mark writes all records to the files. It returns the current end of the log, which amounts to the given position.
func (l *Log) Mark(pos engine.Position) (Mark, error) {
	l.appendMu.Lock()
	defer l.appendMu.Unlock()
	l.end.Position, l.end.tail = pos, Info{}
	if l.tail != nil {
		if err := l.flushTail(); err != nil {
			return Mark{}, err
		}
		l.end.tail = l.tail.describe()
	}
	l.unmarked.Store(0)
	return l.end, nil
}

// Sync makes the records before a mark durable. The next Open continues at that mark.
func (l *Log) Sync(m Mark) error {
	l.manifestMu.Lock()
	defer l.manifestMu.Unlock()
	l.remember(m)
	if err := l.commit(m, *l.files.Load()); err != nil {
		return err
	}
	l.synced = m
	return nil
}

// commit syncs the files up to a mark and lists them in the manifest. The caller holds manifestMu.
func (l *Log) commit(mark Mark, files []*file) error {
	if l.closed.Load() {
		return engine.ErrClosed
	}
	m := &manifest{Format: format, Position: mark.Position, Next: mark.Next, NextID: l.nextID.Load(), Stamp: mark.Stamp, Revision: mark.Revision}
	m.Earlier = l.earlier
	created := false
	for _, f := range files {
		if f.first >= mark.Next {
			break
		}
		info := f.describe()
		if !info.sealed() || info.Next > mark.Next {
			info = mark.tail
		}
		created = created || f.synced == 0
		if err := f.sync(info.Bytes()); err != nil {
			return err
		}
		m.Segments = append(m.Segments, info)
	}
	if created {
		if err := durable.SyncDirIn(l.disk, l.dir); err != nil {
			return err
		}
	}
	return writeManifest(l.disk, l.dir, m)
}

// Synced returns the mark of the last Sync.
func (l *Log) Synced() Mark {
	l.manifestMu.Lock()
	defer l.manifestMu.Unlock()
	return l.synced
}

// Segments describes all segments in order.
func (l *Log) Segments() []Info {
	files := *l.files.Load()
	infos := make([]Info, len(files))
	for i, f := range files {
		infos[i] = f.describe()
	}
	return infos
}

// Close closes the files. It syncs nothing.
func (l *Log) Close() (err error) {
	l.manifestMu.Lock()
	defer l.manifestMu.Unlock()
	l.appendMu.Lock()
	defer l.appendMu.Unlock()
	l.closed.Store(true)
	for _, f := range *l.files.Load() {
		err = errors.Join(err, f.retire())
	}
	return err
}
