package extsort

import (
	"bytes"
	"errors"
	"math"
	"math/rand/v2"
	"testing"

	"golang.org/x/sys/unix"
)

func TestMergeReleasesTheFile(t *testing.T) {
	const items, valueBytes = 3000, 10_000
	value := func(order uint64) []byte { return bytes.Repeat([]byte{1 + byte(order%255)}, valueBytes) }
	s := New(t.TempDir(), RunBytes)
	defer s.Close()
	for _, i := range rand.Perm(items) {
		if err := s.Add(Item{Order: uint64(i), Value: value(uint64(i))}); err != nil {
			t.Fatal(err)
		}
	}
	fd := int(s.file.Fd())
	if err := unix.Fallocate(fd, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 1<<30, 1); errors.Is(err, unix.EOPNOTSUPP) {
		t.Skip("the file system cannot release a part of a file")
	}
	m, err := s.Merge()
	if err != nil {
		t.Fatal(err)
	}
	for i := range uint64(items) {
		if it, _, err := m.Take(math.MaxUint64); err != nil || !bytes.Equal(it.Value, value(i)) {
			t.Fatalf("item %d is wrong: %v", i, err)
		}
		var stat unix.Stat_t
		if err := unix.Fstat(fd, &stat); err != nil {
			t.Fatal(err)
		}
		if unread := int64(items-i) * valueBytes; stat.Blocks*512 > unread+4<<20 {
			t.Fatalf("the file takes %d KiB for %d KiB of unread items", stat.Blocks/2, unread>>10)
		}
	}
}
