package badger

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

const (
	valuesExtension = ".val"
	// apartBytesMin is the size from which a value stands in a file of values and
	// not in a table. Whatever is in a table is written again by each compaction, and
	// through mapped memory, page by page.
	apartBytesMin = 4 << 10
	// entryHeadBytes of an entry in such a file:
	//
	//	u32 crc32c of what follows up to the value, u32 key bytes, u32 value bytes, u64 stamp
	//
	// and then the key and the value.
	entryHeadBytes = 20
	// writebackBytes are written before the kernel is told to begin with them.
	writebackBytes = 1 << 20
	// pointerBytes: what a row holds in place of its value.
	pointerBytes = 20
)

// errGone is returned for a value in a file that is not there any more: reclaiming
// has moved it, or nobody may read it.
var errGone = errors.New("badger: value has moved")

// pointer is where an entry stands, and what its value is.
type pointer struct {
	file  uint32
	at    int64
	bytes uint32
	sum   uint32 // checksum of the row with its value
}

func (p pointer) append(buf []byte) []byte {
	buf = binary.BigEndian.AppendUint32(buf, p.file)
	buf = binary.BigEndian.AppendUint64(buf, uint64(p.at))
	buf = binary.BigEndian.AppendUint32(buf, p.bytes)
	return binary.BigEndian.AppendUint32(buf, p.sum)
}

func decodePointer(body []byte) pointer {
	return pointer{
		file: binary.BigEndian.Uint32(body), at: int64(binary.BigEndian.Uint64(body[4:])),
		bytes: binary.BigEndian.Uint32(body[12:]), sum: binary.BigEndian.Uint32(body[16:]),
	}
}

// values are the files of an engine's large values. Each is only appended to, by one
// writer, and removed as a whole. After a restart none is continued, so that what a
// crash left of a row never points to what was written later.
type values struct {
	dir string

	mu      sync.RWMutex
	files   map[uint32]*valueFile
	retired []*valueFile // nothing points to them, once the next Sync is done
	next    uint32       // never used before
}

type valueFile struct {
	id     uint32
	f      *os.File
	end    atomic.Int64 // written
	open   atomic.Bool  // a writer has it
	synced int64        // guarded by Engine.marking
}

func valuesName(id uint32) string { return fmt.Sprintf("%08x%s", id, valuesExtension) }

// openValues opens what the last Sync says there is, and removes whatever is there
// beyond it: the log has it.
func openValues(dir string, m *marker) (v *values, err error) {
	v = &values{dir: dir, files: make(map[uint32]*valueFile), next: m.NextValues}
	defer func() {
		if err != nil {
			v.close()
		}
	}()
	names, err := filesOf(dir, valuesExtension)
	if err != nil {
		return v, err
	}
	synced := make(map[string]int64, len(m.Values))
	for _, file := range m.Values {
		synced[file.Name] = file.Bytes
	}
	for _, name := range names {
		var id uint32
		if _, err := fmt.Sscanf(name, "%x"+valuesExtension, &id); err != nil {
			return v, fmt.Errorf("badger: %s is no file of values: %w", name, engine.ErrCorrupt)
		}
		v.next = max(v.next, id+1)
		bytes, ok := synced[name]
		if !ok {
			if err := os.Remove(filepath.Join(dir, name)); err != nil {
				return v, fmt.Errorf("badger: remove values that were not synced: %w", err)
			}
			continue
		}
		delete(synced, name)
		if err := v.openFile(id, bytes); err != nil {
			return v, err
		}
	}
	for name := range synced {
		return v, fmt.Errorf("badger: %s is missing: %w", name, engine.ErrCorrupt)
	}
	return v, nil
}

func (v *values) openFile(id uint32, bytes int64) error {
	path := filepath.Join(v.dir, valuesName(id))
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return fmt.Errorf("badger: open values: %w", err)
	}
	file := &valueFile{id: id, f: f, synced: bytes}
	file.end.Store(bytes)
	v.files[id] = file
	info, err := f.Stat()
	if err != nil {
		return fmt.Errorf("badger: open values: %w", err)
	}
	if info.Size() < bytes {
		return fmt.Errorf("badger: %s has %d of %d synced bytes: %w", valuesName(id), info.Size(), bytes, engine.ErrCorrupt)
	}
	if err := f.Truncate(bytes); err != nil {
		return fmt.Errorf("badger: cut %s to what was synced: %w", valuesName(id), err)
	}
	return nil
}

// close closes all files. Whoever reads one gets an error.
func (v *values) close() {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, file := range v.files {
		file.f.Close() //nolint:errcheck // what matters was synced
	}
}

// read returns a value of a key of so many bytes; errGone.
func (v *values) read(p pointer, keyBytes int) ([]byte, error) {
	v.mu.RLock()
	file := v.files[p.file]
	v.mu.RUnlock()
	from := p.at + entryHeadBytes + int64(keyBytes)
	if file == nil || from+int64(p.bytes) > file.end.Load() {
		return nil, errGone
	}
	value := make([]byte, p.bytes)
	if _, err := file.f.ReadAt(value, from); errors.Is(err, os.ErrClosed) {
		return nil, errGone
	} else if err != nil {
		return nil, fmt.Errorf("badger: read %s at %d: %w", valuesName(p.file), from, err)
	}
	return value, nil
}

// unneeded are files that nothing points to any more, once the engine is synced.
func (v *values) unneeded() []*valueFile {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return slices.Clone(v.retired)
}

// sync makes durable what was written before the call, and returns how far each file is, but
// for those that are about to go.
func (v *values) sync(fsync func(*os.File) error, without []*valueFile) (files []markerFile, err error) {
	v.mu.RLock()
	all := make([]*valueFile, 0, len(v.files))
	for _, file := range v.files {
		if !slices.Contains(without, file) {
			all = append(all, file)
		}
	}
	v.mu.RUnlock()
	slices.SortFunc(all, func(a, b *valueFile) int { return int(int64(a.id) - int64(b.id)) })
	for _, file := range all {
		if end := file.end.Load(); end > file.synced {
			if err := fsync(file.f); err != nil {
				return nil, err
			}
			file.synced = end
		}
		files = append(files, markerFile{Name: valuesName(file.id), Bytes: file.synced})
	}
	return files, nil
}

// remove removes retired files.
func (v *values) remove(gone []*valueFile) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, file := range gone {
		delete(v.files, file.id)
		v.retired = slices.DeleteFunc(v.retired, func(f *valueFile) bool { return f == file })
		if err := errors.Join(file.f.Close(), os.Remove(filepath.Join(v.dir, valuesName(file.id)))); err != nil {
			return fmt.Errorf("badger: remove values: %w", err)
		}
	}
	return nil
}

// nextID is above every number that was used.
func (v *values) nextID() uint32 {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.next
}

// retire notes that nothing points to a file any more.
func (v *values) retire(file *valueFile) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.retired = append(v.retired, file)
}

// idle are the files that no writer has, oldest first.
func (v *values) idle() []*valueFile {
	v.mu.RLock()
	defer v.mu.RUnlock()
	var all []*valueFile
	for _, file := range v.files {
		if !file.open.Load() && !slices.Contains(v.retired, file) {
			all = append(all, file)
		}
	}
	slices.SortFunc(all, func(a, b *valueFile) int { return int(int64(a.id) - int64(b.id)) })
	return all
}

// retiredBytes is what the next Sync gives back.
func (v *values) retiredBytes() (bytes int64) {
	v.mu.RLock()
	defer v.mu.RUnlock()
	for _, file := range v.retired {
		bytes += file.end.Load()
	}
	return bytes
}

// valueWriter appends to a file of its own, and to the next one when that is full.
type valueWriter struct {
	values    *values
	fileBytes int64
	file      *valueFile
	begun     int64 // up to where the kernel writes already
	head      []byte
}

// append writes a value. It is readable at once, and durable after the next Sync.
func (w *valueWriter) append(key, value []byte, s engine.Stamp) (pointer, error) {
	if w.file == nil || w.file.end.Load() >= w.fileBytes {
		if err := w.begin(); err != nil {
			return pointer{}, fmt.Errorf("badger: begin a file of values: %w", err)
		}
	}
	w.head = append(w.head[:0], 0, 0, 0, 0)
	w.head = binary.BigEndian.AppendUint32(w.head, uint32(len(key)))
	w.head = binary.BigEndian.AppendUint32(w.head, uint32(len(value)))
	w.head = binary.BigEndian.AppendUint64(w.head, uint64(s))
	w.head = append(w.head, key...)
	binary.BigEndian.PutUint32(w.head, crc32.Checksum(w.head[4:], castagnoli()))
	p := pointer{file: w.file.id, at: w.file.end.Load(), bytes: uint32(len(value)), sum: checksum(key, s, value)}
	_, err := w.file.f.WriteAt(w.head, p.at)
	if err == nil {
		_, err = w.file.f.WriteAt(value, p.at+int64(len(w.head)))
	}
	if err != nil {
		return pointer{}, fmt.Errorf("badger: write a value: %w", err)
	}
	end := w.file.end.Add(int64(len(w.head) + len(value)))
	if end-w.begun >= writebackBytes {
		startWriteback(w.file.f, w.begun, end-w.begun)
		w.begun = end
	}
	return p, nil
}

func (w *valueWriter) begin() error {
	v := w.values
	v.mu.Lock()
	defer v.mu.Unlock()
	f, err := os.OpenFile(filepath.Join(v.dir, valuesName(v.next)), os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	w.end()
	w.file, w.begun = &valueFile{id: v.next, f: f}, 0
	w.file.open.Store(true)
	v.files[v.next] = w.file
	v.next++
	return nil
}

// end lets go of the file.
func (w *valueWriter) end() {
	if w.file != nil {
		w.file.open.Store(false)
		w.file = nil
	}
}

// entry is one value in a file, without its bytes.
type entry struct {
	key   []byte
	stamp engine.Stamp
	file  uint32
	at    int64
	size  int64 // of all of it
}

// each walks the entries of a file. It reads no values.
func (f *valueFile) each(do func(entry) error) error {
	buf := make([]byte, entryHeadBytes+512)
	for at, end := int64(0), f.end.Load(); at < end; {
		n, err := f.f.ReadAt(buf[:min(int64(len(buf)), end-at)], at)
		if err != nil && !errors.Is(err, io.EOF) {
			return fmt.Errorf("badger: read %s at %d: %w", valuesName(f.id), at, err)
		}
		if n < entryHeadBytes {
			return f.damaged(at)
		}
		head := entryHeadBytes + int(binary.BigEndian.Uint32(buf[4:]))
		if head > n {
			if head > entryHeadBytes+engine.KeyBytesMax || at+int64(head) > end {
				return f.damaged(at)
			}
			buf = make([]byte, head)
			continue
		}
		if binary.BigEndian.Uint32(buf) != crc32.Checksum(buf[4:head], castagnoli()) {
			return f.damaged(at)
		}
		x := entry{
			key: slices.Clone(buf[entryHeadBytes:head]), stamp: engine.Stamp(binary.BigEndian.Uint64(buf[12:])),
			file: f.id, at: at, size: int64(head) + int64(binary.BigEndian.Uint32(buf[8:])),
		}
		if err := do(x); err != nil {
			return err
		}
		at += x.size
	}
	return nil
}

func (f *valueFile) damaged(at int64) error {
	return fmt.Errorf("badger: entry of %s at %d: %w", valuesName(f.id), at, engine.ErrCorrupt)
}

// filesOf lists the files of dir with an extension, oldest first.
func filesOf(dir, extension string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, fmt.Errorf("badger: list directory: %w", err)
	}
	var names []string
	for _, entry := range entries { // sorted by name
		if strings.HasSuffix(entry.Name(), extension) {
			names = append(names, entry.Name())
		}
	}
	return names, nil
}
