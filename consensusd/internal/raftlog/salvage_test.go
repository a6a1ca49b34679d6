package raftlog

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestSalvageKeepsWhatIsWhole(t *testing.T) {
	dir := t.TempDir()
	o := Options{Dir: filepath.Join(dir, "log"), SegmentBytes: segmentBytesMin}
	l, err := Create(o, []byte("meta"))
	if err != nil {
		t.Fatal(err)
	}
	for i := uint64(1); i <= 400; i++ {
		must(t, l.Append(hard(1, 1, i), ents(i, i, 1), nil))
	}
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	if damage, err := Salvage(o, filepath.Join(dir, "whole")); damage != nil || err != nil {
		t.Fatalf("of a whole log: %v, %v", damage, err)
	}
	// A bit in the middle of a segment in the middle.
	files, err := filepath.Glob(filepath.Join(o.Dir, "*.seg"))
	if err != nil || len(files) < 4 {
		t.Fatalf("%d segments, %v", len(files), err)
	}
	raw, err := os.ReadFile(files[len(files)/2])
	if err != nil {
		t.Fatal(err)
	}
	raw[len(raw)/2] ^= 1
	if err := os.WriteFile(files[len(files)/2], raw, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(o); !isDamage(err) {
		t.Fatalf("the damage was not seen: %v", err)
	}
	to := Options{Dir: filepath.Join(dir, "salvaged"), SegmentBytes: segmentBytesMin}
	if damage, err := Salvage(o, to.Dir); !isDamage(damage) || err != nil {
		t.Fatalf("of a damaged log: %v, %v", damage, err)
	}
	for dir, least := range map[string]uint64{"whole": 400, "salvaged": 20} {
		to.Dir = filepath.Join(filepath.Dir(to.Dir), dir)
		l, err := Open(to)
		if err != nil {
			t.Fatal(err)
		}
		last, err := l.LastIndex()
		if err != nil || last < least || dir == "salvaged" && last == 400 {
			t.Errorf("%s: entries up to %d, %v", dir, last, err)
		}
		entries, err := l.Entries(1, last+1, 1<<30)
		if err != nil || uint64(len(entries)) != last || string(l.Meta()) != "meta" {
			t.Errorf("%s: %d entries, %v", dir, len(entries), err)
		}
		if err := l.Close(); err != nil {
			t.Error(err)
		}
	}
	if _, err := Open(o); !errors.As(err, new(*DamageError)) {
		t.Errorf("the old log was changed: %v", err)
	}
}

// TestSalvageOfTheLastBatch: a mark gives the damage away, and all before it is kept.
func TestSalvageOfTheLastBatch(t *testing.T) {
	dir := t.TempDir()
	o := Options{Dir: filepath.Join(dir, "log")}
	l := create(t, o)
	must(t, l.Append(hard(1, 1, 0), ents(1, 5, 1), nil))
	want, from := contentOf(t, l), l.w.pos
	must(t, l.Append(nil, ents(6, 9, 1), nil))
	crash(t, l)
	path := segments(t, o)[0]
	raw, err := os.ReadFile(path)
	must(t, err)
	raw[from+headerBytes] ^= 1
	must(t, os.WriteFile(path, raw, 0o600))
	damage, err := Salvage(o, filepath.Join(dir, "whole"))
	if err != nil || !isDamage(damage) {
		t.Fatalf("%v, %v", damage, err)
	}
	if diff := want.diff(contentOf(t, open(t, Options{Dir: filepath.Join(dir, "whole")}))); diff != "" {
		t.Error(diff)
	}
}
