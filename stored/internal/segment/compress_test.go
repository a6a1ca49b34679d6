package segment

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/stored/internal/engine"
)

func noise(seed uint64, size int) []byte {
	b, random := make([]byte, size), rand.New(rand.NewPCG(seed, 0))
	for i := range b {
		b[i] = byte(random.Uint32())
	}
	return b
}

func text(seed uint64, size int) []byte { return hex.AppendEncode(nil, noise(seed, size/2)) }

// object fills a block. It shrinks to a half alone, and much further with a dictionary of its family.
func object(family, i uint64) []byte {
	return append(bytes.Repeat(text(family<<32, 1100), 2), text(i, 100)...)
}

func pod(i uint64) []byte { return object(1, i) }

// appendValues appends, seals and syncs n values. It returns the factor by which they have shrunk.
func appendValues(t testing.TB, l *Log, n uint64, value func(uint64) []byte) float64 {
	t.Helper()
	earlier := len(l.Segments())
	for i := range n {
		must(t, l.Append(&Record{Value: value(i)}))
		awaitWorkers(l) // so that the trainer sees every block
	}
	must(t, l.Seal())
	syncAt(t, l, 1)
	var plain, stored int64
	for _, info := range l.Segments()[earlier:] {
		plain, stored = plain+info.PlainBytes(), stored+info.Bytes()
	}
	return float64(plain) / float64(stored)
}

func wantValues(t *testing.T, l *Log, n uint64, value func(uint64) []byte) {
	t.Helper()
	wantRange(t, l, 0, n, value)
}

func wantRange(t *testing.T, l *Log, from, to uint64, value func(uint64) []byte) {
	t.Helper()
	reader := l.NewReader()
	for i := from; i < to; i++ {
		var r Record
		if err := reader.Read(i, &r); err != nil || !bytes.Equal(r.Value, value(i)) {
			t.Fatalf("record %d has a wrong value: %v", i, err)
		}
	}
}

func TestWhatIsCompressed(t *testing.T) {
	for name, c := range map[string]struct {
		value       func(uint64) []byte
		least, most float64
	}{
		"similar":               {pod, 5, 20},
		"random":                {func(i uint64) []byte { return noise(i, 2300) }, 1, 1},
		"random text":           {func(i uint64) []byte { return text(i, 2300) }, 1, 1},
		"small":                 {func(uint64) []byte { return make([]byte, 256) }, 1, 1},
		"a third is similar":    {func(i uint64) []byte { return [][]byte{pod(i), noise(i, 2300), text(i, 2300)}[i%3] }, 1.2, 1.5},
		"similar after backoff": {func(i uint64) []byte { return [][]byte{text(i, 2300), pod(i)}[i/300] }, 1.4, 2},
	} {
		l := create(t, vfs.NewMem())
		if factor := appendValues(t, l, 600, c.value); factor < c.least || factor > c.most {
			t.Errorf("%s: the values shrank by %.2f, want %v to %v", name, factor, c.least, c.most)
		}
		wantValues(t, l, 600, c.value)
	}
}

func TestDecoderLimit(t *testing.T) {
	l, huge := create(t, vfs.NewMem()), make([]byte, plainBytesMax+1)
	appendValues(t, l, 1, func(uint64) []byte { return huge })
	wantValues(t, l, 1, func(uint64) []byte { return huge })
	var buf []byte
	if _, err := l.dictionaries.records(compressedBlock(encoder{}.append(make([]byte, 5), huge)), &buf); err == nil || buf != nil {
		t.Errorf("a block above the limit took %d bytes and returned %v", cap(buf), err)
	}
}

func TestDictionariesAreLimitedAndRemoved(t *testing.T) {
	const perFamily, n = 150, 150 * 2 * dictionariesMax
	disk := vfs.NewCrashableMem()
	l := create(t, disk)
	value := func(i uint64) []byte { return object(1+i/perFamily, i) }
	if appendValues(t, l, n, value); len(l.dictionaries.all()) != dictionariesMax {
		t.Fatalf("the log has %d dictionaries", len(l.dictionaries.all()))
	}
	wantValues(t, open(t, disk.CrashClone(vfs.CrashCloneCfg{})), n, value)
	_, err := l.Rewrite(l.Rewritable()[20:], math.MaxInt64, func(*Record) (bool, error) { return false, nil })
	must(t, err)
	reopened := open(t, disk)
	if wantValues(t, reopened, l.Segments()[19].Next, value); len(reopened.dictionaries.all()) > 5 {
		t.Errorf("%d dictionaries remain", len(reopened.dictionaries.all()))
	}
	if factor := appendValues(t, l, 600, pod); factor < 4 {
		t.Errorf("later values shrank by %.2f", factor)
	}
}

func TestRoomCountsCompressedBytes(t *testing.T) {
	l := create(t, vfs.NewMem())
	appendValues(t, l, 200, pod)
	keep := func(*Record) (bool, error) { return true, nil }
	if _, err := l.Rewrite(l.Rewritable(), testSegmentBytes/16, keep); !errors.Is(err, ErrNoRoom) {
		t.Errorf("Rewrite returned %v", err)
	}
	_, err := l.Rewrite(l.Rewritable(), testSegmentBytes/4, keep)
	must(t, err)
	wantValues(t, l, 200, pod)
}

func TestCorruptionOfCompressedData(t *testing.T) {
	const n = 300
	disk := vfs.NewMem()
	l := create(t, disk)
	appendValues(t, l, n-10, pod)
	appendValues(t, l, 10, func(i uint64) []byte { return pod(n - 10 + i) })
	last := l.Segments()[len(l.Segments())-1]
	flip := func(path string) {
		content := readFile(t, disk, path)
		content[0] ^= 0x80 // compressedFlag in a segment
		writeFile(t, disk, path, content)
	}
	salvaged := func() (records int) {
		_, err := Salvage(disk, testDir, func(r *Record) error {
			if records++; !bytes.Equal(r.Value, pod(r.Seq)) {
				t.Errorf("record %d has a wrong value", r.Seq)
			}
			return nil
		}, func(int64, int64) {})
		must(t, err)
		return records
	}
	copies := []string{l.dictionaries.path(last.Dictionaries[0], 0), l.dictionaries.path(last.Dictionaries[0], 1)}
	for _, path := range copies { // the second round needs the copy that the first has healed
		flip(path)
		l = open(t, disk)
		wantValues(t, l, n, pod)
		must(t, l.Verify(func(int) error { return nil }))
	}

	flip(copies[0])
	flip(copies[1])
	if _, err := Open(disk, testDir, testSegmentBytes); !errors.Is(err, engine.ErrCorrupt) || salvaged() == 0 || salvaged() == n {
		t.Errorf("without the dictionary, Open returned %v and Salvage %d records", err, salvaged())
	}
	flip(copies[1])

	flip(disk.PathJoin(testDir, fileName(last.ID)))
	l, err := OpenCorrupt(disk, testDir, testSegmentBytes, func(int64, int64) error { return nil })
	must(t, err)
	if gaps, _ := l.Damage(); !slices.Equal(gaps, Gaps{{last.First, last.First + 1}}) {
		t.Errorf("the gaps are %v", gaps)
	}
	must(t, errors.Join(Create(disk, "/copy"), l.CopyIntact("/copy"), l.Close()))
	l, err = Open(disk, "/copy", testSegmentBytes)
	must(t, err)
	defer l.Close()
	wantValues(t, l, last.First, pod)

	if must(t, disk.Remove(disk.PathJoin(testDir, manifestName))); salvaged() != n-1 {
		t.Errorf("Salvage found %d of %d records without a manifest", salvaged(), n)
	}
}

func TestReadDoesNotAllocate(t *testing.T) {
	l := create(t, vfs.NewMem())
	appendValues(t, l, 300, pod)
	reader, r := l.NewReader(), &Record{}
	if n := testing.AllocsPerRun(500, func() { _ = reader.Read(rand.Uint64N(300), r) }); n > 0 || !bytes.Equal(r.Value, pod(r.Seq)) {
		t.Errorf("Read made %v allocations and returned %.20q", n, r.Value)
	}
}

func compressedBlock(payload []byte) []byte {
	block := append(make([]byte, headerBytes), payload...)
	fillHeader(block, compressedFlag)
	return block
}

// FuzzCompressedBlock decodes arbitrary bytes as a compressed payload. It also compresses them and
// compares the decoded result.
func FuzzCompressedBlock(f *testing.F) {
	dicts := create(f, vfs.NewMem()).dictionaries
	must(f, dicts.save(pod(0)))
	encoders := []encoder{{}, newEncoder(pod(0))}
	encode := func(e encoder, b []byte) []byte {
		return e.append(binary.BigEndian.AppendUint32([]byte{7}, uint32(e.id)), append([]byte{7}, b...))
	}
	f.Add(pod(1))
	f.Add(encode(encoders[0], pod(1)))
	f.Add(encode(encoders[1], pod(1)))
	f.Fuzz(func(t *testing.T, b []byte) {
		var buf []byte
		if _, _ = dicts.records(compressedBlock(b), &buf); cap(buf) > plainBytesMax {
			t.Fatalf("the decoder took %d bytes", cap(buf))
		}
		for _, e := range encoders {
			if got, err := dicts.records(compressedBlock(encode(e, b)), &buf); err != nil || !bytes.Equal(got[1:], b) {
				t.Fatalf("%x became %x, %v", b, got, err)
			}
		}
	})
}

func TestPowerCutWhileDictionariesChange(t *testing.T) {
	const perFamily = 130
	var values [][]byte
	for i := range uint64(2 * perFamily) {
		values = append(values, object(1+i/perFamily, i))
	}
	value := func(i uint64) []byte { return values[i] }
	disk, random := vfs.NewCrashableMem(), rand.New(rand.NewPCG(1, 0))
	must(t, create(t, disk).Close())
	var dropped, synced uint64
	l := open(t, errorfs.Wrap(disk, errorfs.InjectorFunc(func(errorfs.Op) error {
		after := open(t, disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: random}))
		wantRange(t, after, dropped, max(synced, after.Synced().Next), value)
		appendValues(t, after, 1, pod)
		return nil
	})))
	for range 2 {
		appendValues(t, l, perFamily, func(i uint64) []byte { return value(synced + i) })
		synced += perFamily
	}
	before := len(l.dictionaries.all())
	dropped = perFamily - 1 // the last value of the first family moves to the second dictionary
	for inputs := l.Rewritable(); len(inputs) > 0 && len(l.dictionaries.all()) == before; {
		n, err := l.Rewrite(inputs, math.MaxInt64, func(r *Record) (bool, error) { return r.Seq >= dropped, nil })
		must(t, err)
		inputs = inputs[n:]
	}
	if len(l.dictionaries.all()) >= before {
		t.Errorf("the rewrites have removed none of %d dictionaries", before)
	}
}

func TestRewriteDoesNotInflateOlderValues(t *testing.T) {
	l := create(t, vfs.NewMem())
	appendValues(t, l, 600, pod)
	inputs := l.Rewritable()
	appendValues(t, l, 300, func(i uint64) []byte { return object(2, i) })
	size := func() (bytes int64) {
		for _, info := range l.Segments() {
			bytes += info.Bytes()
		}
		return bytes
	}
	before := size()
	for len(inputs) > 0 {
		n, err := l.Rewrite(inputs, math.MaxInt64, func(*Record) (bool, error) { return true, nil })
		must(t, err)
		inputs = inputs[n:]
	}
	if wantValues(t, l, 600, pod); size() > before+before/4 { // one block in each small segment may grow
		t.Errorf("the segments grew from %d to %d bytes", before, size())
	}
}

func TestVerifyContinuesIfADictionaryCannotBeHealed(t *testing.T) {
	disk := vfs.NewMem()
	appendValues(t, create(t, disk), 200, pod)
	l := open(t, errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpCreate {
			return syscall.ENOSPC
		}
		return nil
	})))
	must(t, disk.Remove(l.dictionaries.path(l.encoder.id, 0)))
	blocks := 0
	if err := l.Verify(func(int) error { blocks++; return nil }); !errors.Is(err, syscall.ENOSPC) || blocks != 200 {
		t.Errorf("Verify read %d blocks and returned %v", blocks, err)
	}
}

func TestFilesWithValuesArePrivate(t *testing.T) {
	dir := t.TempDir()
	must(t, Create(filesys.OS(), dir))
	l, err := Open(filesys.OS(), dir, testSegmentBytes)
	must(t, err)
	defer l.Close()
	appendValues(t, l, 100, pod)
	id := l.encoder.id
	must(t, errors.Join(l.disk.Remove(l.dictionaries.path(id, 0)), l.dictionaries.heal()))
	for _, path := range []string{l.dictionaries.path(id, 0), l.dictionaries.path(id, 1), l.disk.PathJoin(dir, fileName(1))} {
		info, err := l.disk.Stat(path)
		if must(t, err); info.Mode().Perm() != 0o600 {
			t.Errorf("%s has mode %v", path, info.Mode())
		}
	}
}
