// Package extsort sorts more values than fit in memory. It sorts them in runs, writes the runs to
// a temporary file and merges them. The sort is stable. On Linux the file gives its space back during
// the merge, so the input and a copy of it do not both need their full size.
package extsort

import (
	"bufio"
	"cmp"
	"container/heap"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"os"
	"slices"

	"github.com/quartet-kv/quartet/stored/internal/diskspace"
)

const (
	// RunBytes is the usual limit of the values that are sorted in memory.
	RunBytes = 8 << 20
	// itemOverheadBytes is the memory that an item takes besides its value.
	itemOverheadBytes = 64
	// bufferBytes is how much is read from a run at a time.
	bufferBytes = 16 << 10
	// releaseBytes is how much is read from a run before its disk space is released.
	releaseBytes = 512 << 10
	// headerBytes precede each value in the file: the order, the length and a CRC-32C of all three.
	headerBytes = 16
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Item is a value with its sort key.
type Item struct {
	Order uint64
	Value []byte
}

// Sorter collects items.
type Sorter struct {
	dir      string
	runBytes int
	items    []Item
	bytes    int
	file     *os.File // nil until the first run is written
	named    bool     // the mount cannot remove an open file, so Close removes it
	ends     []int64  // of the runs in the file
}

// New returns a Sorter that keeps its temporary file in dir. The caller must close it.
func New(dir string, runBytes int) *Sorter { return &Sorter{dir: dir, runBytes: runBytes} }

// Add takes an item and keeps its value.
func (s *Sorter) Add(it Item) error {
	s.items = append(s.items, it)
	if s.bytes += len(it.Value) + itemOverheadBytes; s.bytes < s.runBytes {
		return nil
	}
	return s.writeRun()
}

func (s *Sorter) sort() {
	slices.SortStableFunc(s.items, func(a, b Item) int { return cmp.Compare(a.Order, b.Order) })
}

func (s *Sorter) writeRun() (err error) {
	s.sort()
	if s.file == nil {
		if s.file, err = os.CreateTemp(s.dir, "sorted-"); err != nil {
			return err
		}
		err = os.Remove(s.file.Name())
		s.named = err != nil
	}
	w := bufio.NewWriterSize(s.file, 16*bufferBytes)
	header := make([]byte, headerBytes)
	for _, it := range s.items {
		binary.BigEndian.PutUint64(header, it.Order)
		binary.BigEndian.PutUint32(header[8:], uint32(len(it.Value)))
		binary.BigEndian.PutUint32(header[12:], checksum(header, it.Value))
		w.Write(header) // Flush returns the error
		w.Write(it.Value)
	}
	if err := w.Flush(); err != nil {
		return err
	}
	end, err := s.file.Seek(0, io.SeekCurrent)
	s.ends = append(s.ends, end)
	clear(s.items)
	s.items, s.bytes = s.items[:0], 0
	return err
}

func checksum(header, value []byte) uint32 {
	return crc32.Update(crc32.Checksum(header[:12], castagnoli), castagnoli, value)
}

// Merge ends the input and returns the items in order.
func (s *Sorter) Merge() (*Merged, error) {
	s.sort()
	runs := make([]*run, 0, len(s.ends)+1)
	begin := int64(0)
	for _, end := range s.ends {
		runs = append(runs, &run{file: bufio.NewReaderSize(&section{file: s.file, kept: begin, next: begin, end: end}, bufferBytes), left: end - begin})
		begin = end
	}
	runs = append(runs, &run{items: s.items})
	for i, r := range runs {
		r.number = i
		if err := r.advance(); err != nil {
			return nil, err
		}
	}
	m := &Merged{runs: runs}
	heap.Init(&m.runs)
	return m, nil
}

// Close releases the temporary file.
func (s *Sorter) Close() error {
	if s.file == nil {
		return nil
	}
	err := s.file.Close()
	if s.named {
		return errors.Join(err, os.Remove(s.file.Name()))
	}
	return err
}

// section reads a part of the file once, and releases the disk space behind it.
type section struct {
	file            *os.File
	kept, next, end int64 // offsets; the bytes before kept are released
}

// Read implements io.Reader.
func (s *section) Read(b []byte) (int, error) {
	if s.next == s.end {
		return 0, io.EOF
	}
	n, err := s.file.ReadAt(b[:min(int64(len(b)), s.end-s.next)], s.next)
	if s.next += int64(n); s.next-s.kept >= releaseBytes || s.next == s.end {
		diskspace.Release(s.file, s.kept, s.next-s.kept)
		s.kept = s.next
	}
	return n, err
}

// run is a sorted sequence in the file or in memory.
type run struct {
	number int
	order  uint64 // of the next item
	done   bool

	items  []Item
	file   *bufio.Reader
	left   int64 // bytes in file
	header [headerBytes]byte
}

var errCorrupt = errors.New("the temporary file of a sort is corrupt")

// advance finds the order of the next item. Its value stays in the file, because there may be many
// runs and large values.
func (r *run) advance() error {
	if r.done = len(r.items) == 0 && r.left == 0; r.done {
		return nil
	}
	if r.file == nil {
		r.order = r.items[0].Order
		return nil
	}
	err := r.read(r.header[:])
	r.order = binary.BigEndian.Uint64(r.header[:])
	return err
}

// take returns the next item.
func (r *run) take() (it Item, err error) {
	if r.file == nil {
		it, r.items = r.items[0], r.items[1:]
		return it, nil
	}
	it = Item{Order: r.order, Value: make([]byte, min(r.left, int64(binary.BigEndian.Uint32(r.header[8:]))))}
	if err = r.read(it.Value); err == nil && binary.BigEndian.Uint32(r.header[12:]) != checksum(r.header[:], it.Value) {
		err = errCorrupt
	}
	return it, err
}

func (r *run) read(b []byte) error {
	n, err := io.ReadFull(r.file, b)
	if r.left -= int64(n); errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errCorrupt
	}
	return err
}

// Merged returns sorted items.
type Merged struct{ runs runHeap }

// Take returns the next item if its order is at most through.
func (m *Merged) Take(through uint64) (it Item, ok bool, err error) {
	first := m.runs[0]
	if first.done || first.order > through {
		return Item{}, false, nil
	}
	if it, err = first.take(); err == nil {
		err = first.advance()
	}
	heap.Fix(&m.runs, 0)
	return it, true, err
}

// runHeap has the run with the next item at its top. Its size never changes.
type runHeap []*run

func (h runHeap) Len() int      { return len(h) }
func (h runHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h runHeap) Less(i, j int) bool {
	a, b := h[i], h[j]
	if a.done || b.done {
		return !a.done
	}
	return cmp.Or(cmp.Compare(a.order, b.order), cmp.Compare(a.number, b.number)) < 0
}
func (h *runHeap) Push(any) { panic("extsort: runs are never added") }
func (h *runHeap) Pop() any { panic("extsort: runs are never removed") }
