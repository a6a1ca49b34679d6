package segment

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

const (
	testDir          = "/segments"
	testSegmentBytes = 40 << 10
)

// recordAt is the record with a sequence number. Some are larger than a block or a segment, some
// are tombstones, and some have their name inside their value.
func recordAt(seq uint64) Record {
	r := Record{Seq: seq, Stamp: seq / 3, Revision: int64(seq / 5), Kind: byte('a' + seq%3), Name: fmt.Appendf(nil, "name-%d", seq)}
	size := []int{0, 10, 300, 300, 300, 900}[seq%6]
	if seq%211 == 7 {
		size = 5000 + int(seq)*40
	}
	r.Value = bytes.Repeat([]byte{byte(seq)}, size)
	copy(r.Value, text(1, 600)) // makes a dictionary worthwhile
	if seq%4 == 1 {
		r.Value = slices.Concat([]byte{10, 7}, r.Name, r.Value)
	}
	return r
}

func sameRecord(a, b Record) bool {
	return a.Seq == b.Seq && a.Stamp == b.Stamp && a.Revision == b.Revision && a.Kind == b.Kind && bytes.Equal(a.Name, b.Name) && bytes.Equal(a.Value, b.Value)
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func create(t testing.TB, disk vfs.FS) *Log {
	t.Helper()
	must(t, Create(disk, testDir))
	d, err := disk.OpenDir("/")
	must(t, err)
	must(t, errors.Join(d.Sync(), d.Close()))
	return open(t, disk)
}

func open(t testing.TB, disk vfs.FS) *Log {
	t.Helper()
	l, err := Open(disk, testDir, testSegmentBytes)
	must(t, err)
	t.Cleanup(func() { l.Close() })
	return l
}

func appendRecords(t testing.TB, l *Log, from, to uint64) {
	t.Helper()
	for seq := from; seq < to; seq++ {
		r := recordAt(seq)
		if must(t, l.Append(&r)); r.Seq != seq {
			t.Fatalf("record %d got the number %d", seq, r.Seq)
		}
	}
}

func syncAt(t testing.TB, l *Log, stamp engine.Stamp) {
	t.Helper()
	m, err := l.Mark(engine.Position{Stamp: stamp})
	must(t, err)
	must(t, l.Sync(m))
}

// wantRecords checks sequential reads, random reads and seeks by revision.
func wantRecords(t testing.TB, l *Log, end uint64, exists func(seq uint64) bool) {
	t.Helper()
	r := l.NewReader()
	var got Record
	for seq := range end {
		if !exists(seq) {
			continue
		}
		if err := r.Next(&got); err != nil || !sameRecord(got, recordAt(seq)) {
			t.Fatalf("Next returned record %d and %v, want record %d", got.Seq, err, seq)
		}
	}
	if err := r.Next(&got); !errors.Is(err, io.EOF) {
		t.Fatalf("Next after the last record returned record %d and %v", got.Seq, err)
	}
	for _, n := range rand.Perm(int(end) + 2) {
		seq := uint64(n)
		err := r.Read(seq, &got)
		if seq >= end || !exists(seq) {
			if !errors.Is(err, ErrMissing) {
				t.Fatalf("Read of the missing record %d returned %v", seq, err)
			}
			continue
		}
		want := recordAt(seq)
		if err != nil || !sameRecord(got, want) {
			t.Fatalf("Read of record %d returned record %d and %v", seq, got.Seq, err)
		}
		must(t, r.SeekRevision(want.Revision))
		const passedMax = 30 // more than a block holds
		for passed := 0; passed == 0 || got.Seq != seq; passed++ {
			if must(t, r.Next(&got)); got.Seq > seq || passed > passedMax {
				t.Fatalf("record %d is %d records after the seek to the revision of record %d", got.Seq, passed, seq)
			}
		}
	}
}

func all(uint64) bool { return true }

func TestRecordsAreReadableBeforeAndAfterSync(t *testing.T) {
	disk := vfs.NewMem()
	l := create(t, disk)
	wantRecords(t, l, 0, all)
	appendRecords(t, l, 0, 700)
	wantRecords(t, l, 700, all)
	syncAt(t, l, 1)
	appendRecords(t, l, 700, 1000)
	wantRecords(t, l, 1000, all)
	must(t, l.Close())
	if err := l.NewReader().Read(1, &Record{}); !errors.Is(err, engine.ErrClosed) {
		t.Errorf("Read after Close returned %v", err)
	}

	l = open(t, disk)
	wantRecords(t, l, 700, all)
	appendRecords(t, l, 700, 800)
	syncAt(t, l, 2)
	wantRecords(t, l, 800, all)
	must(t, l.Verify(func(int) error { return nil }))
}

func TestReaderAtTheEndSeesLaterRecords(t *testing.T) {
	l := create(t, vfs.NewMem())
	r := l.NewReader()
	var got Record
	for seq := range uint64(500) {
		if err := r.Next(&got); !errors.Is(err, io.EOF) {
			t.Fatalf("before record %d: %v", seq, err)
		}
		appendRecords(t, l, seq, seq+1)
		if err := r.Next(&got); err != nil || !sameRecord(got, recordAt(seq)) {
			t.Fatalf("record %d: got record %d and %v", seq, got.Seq, err)
		}
	}
}

func TestAppendRefusesAnEarlierStamp(t *testing.T) {
	l := create(t, vfs.NewMem())
	must(t, l.Append(&Record{Stamp: 5}))
	if err := l.Append(&Record{Stamp: 4}); err == nil {
		t.Error("stamp 4 was accepted after stamp 5")
	}
}

func TestPowerCutReturnsToTheLastSync(t *testing.T) {
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		disk := vfs.NewCrashableMem()
		l, synced := create(t, disk), uint64(0)
		for round := range engine.Stamp(4) {
			marked := synced + random.Uint64N(200)
			appendRecords(t, l, synced, marked)
			m, err := l.Mark(engine.Position{Stamp: round + 1})
			must(t, err)
			appendRecords(t, l, marked, marked+random.Uint64N(200)) // may seal the marked segment
			must(t, l.Sync(m))
			synced, disk = marked, disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: random})
			if l = open(t, disk); l.Synced().Position != m.Position {
				t.Fatalf("seed %d: opened at %v, want %v", seed, l.Synced().Position, m.Position)
			}
			wantRecords(t, l, synced, all)
		}
	}
}

func TestRewriteKeepsAddresses(t *testing.T) {
	for name, exists := range map[string]func(uint64) bool{
		"every third": func(seq uint64) bool { return seq%3 == 0 },
		"the ends":    func(seq uint64) bool { return seq < 3 || seq > 990 },
		"none":        func(uint64) bool { return false },
	} {
		t.Run(name, func(t *testing.T) {
			disk := vfs.NewCrashableMem()
			l := create(t, disk)
			appendRecords(t, l, 0, 1000)
			syncAt(t, l, 1)
			must(t, l.Seal())
			before := len(l.Segments())
			for inputs := l.Rewritable(); len(inputs) > 0; {
				n, err := l.Rewrite(inputs, math.MaxInt64, func(r *Record) (bool, error) { return exists(r.Seq), nil })
				must(t, err)
				inputs = inputs[n:]
			}
			names, err := disk.List(testDir)
			if after := len(l.Segments()); err != nil || after >= before || len(names) != after+1+dictionaryCopies*len(l.dictionaries.all()) {
				t.Errorf("%d segments became %d, in the files %v (%v)", before, after, names, err)
			}
			wantRecords(t, l, 1000, exists)
			l = open(t, disk.CrashClone(vfs.CrashCloneCfg{}))
			appendRecords(t, l, 1000, 1010)
			wantRecords(t, l, 1010, func(seq uint64) bool { return seq >= 1000 || exists(seq) })
		})
	}
}

func TestFailedRewriteChangesNothing(t *testing.T) {
	disk := vfs.NewMem()
	l := create(t, disk)
	appendRecords(t, l, 0, 500)
	syncAt(t, l, 1)
	before, _ := disk.List(testDir)
	stop := errors.New("stop")
	_, err := l.Rewrite(l.Rewritable(), math.MaxInt64, func(r *Record) (bool, error) {
		if r.Seq == 20 {
			return false, stop
		}
		return true, nil
	})
	if after, _ := disk.List(testDir); !errors.Is(err, stop) || len(after) != len(before) {
		t.Errorf("Rewrite returned %v and left %v", err, after)
	}
	wantRecords(t, l, 500, all)
}

func TestEveryDamageIsFound(t *testing.T) {
	intact := vfs.NewCrashableMem()
	l := create(t, intact)
	appendRecords(t, l, 0, 300)
	syncAt(t, l, 1)
	names, err := intact.List(testDir)
	must(t, err)
	for _, name := range names {
		if idInName(name) != 0 {
			continue // see TestCorruptionOfCompressedData
		}
		path := intact.PathJoin(testDir, name)
		content := readFile(t, intact, path)
		damaged := map[string][]byte{"missing": nil, "truncated": content[:len(content)-1], "empty": {}}
		for at := 0; at < len(content); at += 1 + rand.IntN(len(content)/20) {
			flipped := slices.Clone(content)
			flipped[at] ^= 1 << (at % 8)
			damaged[fmt.Sprint("bit at ", at)] = flipped
		}
		damaged["last bit"] = append(slices.Clone(content[:len(content)-1]), content[len(content)-1]^1)
		damaged["zeros"] = append(make([]byte, min(len(content), 4096)), content[min(len(content), 4096):]...)
		for how, content := range damaged {
			disk := intact.CrashClone(vfs.CrashCloneCfg{})
			must(t, disk.Remove(path))
			if content != nil {
				writeFile(t, disk, path, content)
			}
			l, err := Open(disk, testDir, testSegmentBytes)
			if err == nil {
				err = errors.Join(l.Verify(func(int) error { return nil }), l.Close())
			}
			if !errors.Is(err, engine.ErrCorrupt) || !strings.Contains(err.Error(), name) {
				t.Errorf("%s, %s: got %v", name, how, err)
			}
		}
	}
}

func readFile(t testing.TB, disk vfs.FS, path string) []byte {
	f, err := disk.Open(path)
	must(t, err)
	defer f.Close()
	content, err := io.ReadAll(f)
	must(t, err)
	return content
}

func writeFile(t testing.TB, disk vfs.FS, path string, content []byte) {
	f, err := disk.Create(path, vfs.WriteCategoryUnspecified)
	must(t, err)
	_, err = f.Write(content)
	must(t, errors.Join(err, f.Close()))
}

// FuzzSegment decodes arbitrary bytes as a block and as a footer. It gives them a valid checksum,
// so that the decoders see them. Every record that is accepted must survive another encoding.
func FuzzSegment(f *testing.F) {
	var payload []byte
	var last numbers
	for seq := range uint64(6) {
		r := recordAt(seq)
		payload, last = appendRecord(payload, &r, last), numbers{r.Seq, r.Stamp, r.Revision}
	}
	f.Add(payload)
	f.Add(appendFooter(nil, []blockInfo{{0, 1, 2}, {4096, 10, 3}})[headerBytes:])
	f.Fuzz(func(t *testing.T, payload []byte) {
		if _, err := firstPayload(payload); err == nil && len(payload) <= headerBytes {
			t.Fatalf("%x passed for a block", payload)
		}
		for d := (decoder{rest: payload}); len(d.rest) > 0; {
			var r, again Record
			if d.next(&r) != nil {
				break
			}
			second := decoder{rest: appendRecord(nil, &r, numbers{})}
			if err := second.next(&again); err != nil || len(second.rest) > 0 || !sameRecord(r, again) {
				t.Fatalf("%+v became %+v, %v", r, again, err)
			}
		}
		const dataBytes = 1 << 20
		footer := append(make([]byte, headerBytes), payload...)
		fillHeader(footer, 0)
		blocks, _ := decodeFooter(footer, dataBytes)
		for i, b := range blocks {
			if b.offset < 0 || b.offset >= dataBytes || i > 0 && b.offset <= blocks[i-1].offset {
				t.Fatalf("block %d of %+v is out of place", i, blocks)
			}
		}
	})
}

func TestUnlistedBytesStayUntilTheFirstWrite(t *testing.T) {
	dir := t.TempDir()
	must(t, Create(vfs.Default, dir))
	size := func() (bytes int64) {
		names, err := filepath.Glob(filepath.Join(dir, "*"+extension))
		must(t, err)
		for _, name := range names {
			bytes += int64(len(readFile(t, vfs.Default, name)))
		}
		return bytes
	}
	l, err := Open(vfs.Default, dir, testSegmentBytes)
	must(t, err)
	appendRecords(t, l, 0, 20)
	syncAt(t, l, 1)
	listed := size()
	appendRecords(t, l, 20, 500)
	must(t, l.Close())
	written := size()

	l, err = Open(vfs.Default, dir, testSegmentBytes)
	must(t, err)
	defer l.Close()
	if wantRecords(t, l, 20, all); size() != written || written < 10*listed {
		t.Errorf("Open has left %d of %d bytes, of which the manifest lists %d", size(), written, listed)
	}
	// Pages that a failed write has left in the cache must not be reused.
	if appendRecords(t, l, 20, 21); size() != listed {
		t.Errorf("the first Append has left %d bytes, and the manifest lists %d", size(), listed)
	}
}
