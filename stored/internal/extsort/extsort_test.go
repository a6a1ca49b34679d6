package extsort

import (
	"encoding/binary"
	"errors"
	"math"
	"math/rand/v2"
	"os"
	"testing"
)

// Each order occurs three times, and the values count the arrivals.
func TestMergeIsOrderedAndStable(t *testing.T) {
	const n, repeats = 2000, 3
	for _, runBytes := range []int{8 << 10, 200 << 10, math.MaxInt} {
		s := New(t.TempDir(), runBytes)
		var arrived [n]byte
		for _, i := range rand.Perm(n * repeats) {
			order := uint64(i / repeats)
			value := binary.BigEndian.AppendUint64(make([]byte, order%50), order)
			if err := s.Add(Item{Order: order, Value: append(value, arrived[order])}); err != nil {
				t.Fatal(err)
			}
			arrived[order]++
		}
		m, err := s.Merge()
		if err != nil {
			t.Fatal(err)
		}
		for i := range uint64(n * repeats) {
			want := i / repeats
			if want > 0 {
				if _, early, err := m.Take(want - 1); early || err != nil {
					t.Fatalf("order %d was returned before it was requested; %v", want, err)
				}
			}
			it, ok, err := m.Take(want)
			if err != nil || !ok || it.Order != want || binary.BigEndian.Uint64(it.Value[want%50:]) != want || uint64(it.Value[len(it.Value)-1]) != i%repeats {
				t.Fatalf("%d runs: item %d is %+v, %t, %v", len(s.ends), i, it, ok, err)
			}
		}
		if _, more, err := m.Take(math.MaxUint64); more || err != nil {
			t.Errorf("more items than were added, or %v", err)
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
		if left, err := os.ReadDir(s.dir); err != nil || len(left) > 0 {
			t.Errorf("left behind: %v, %v", left, err)
		}
	}
}

func TestCorruptRunIsRefused(t *testing.T) {
	s := New(t.TempDir(), 1)
	defer s.Close()
	if err := s.Add(Item{Order: 1, Value: []byte("value")}); err != nil {
		t.Fatal(err)
	}
	if _, err := s.file.WriteAt([]byte("V"), headerBytes); err != nil {
		t.Fatal(err)
	}
	m, err := s.Merge()
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := m.Take(1); !errors.Is(err, errCorrupt) {
		t.Errorf("Take returned %v", err)
	}
}
