package segment

import (
	"bytes"
	"errors"
	"io"
	"math"
	"reflect"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// pack returns the wanted records of a log for a Loader that has the given dictionaries.
func pack(t testing.TB, l *Log, dictionaries [][]byte, wanted func(uint64) bool) []byte {
	t.Helper()
	p := Packer{Dictionaries: DictionaryIDs(dictionaries), Wanted: func(r *Record) bool { return wanted(r.Seq) }}
	var r Record
	for reader := l.NewReader(); ; {
		err := reader.Next(&r)
		if errors.Is(err, io.EOF) {
			return p.Take()
		}
		if must(t, err); wanted(r.Seq) {
			p.Add(reader, &r)
		}
	}
}

func loadPacked(l *Log, dictionaries [][]byte, blocks []byte) error {
	w := l.NewLoader()
	err := w.AddDictionaries(dictionaries)
	for err == nil && len(blocks) > 0 {
		blocks, err = w.AppendPacked(blocks, func(*Record) error { return nil })
	}
	return err
}

func TestPackedRecordsKeepTheirNumbers(t *testing.T) {
	const n = 900
	source := create(t, vfs.NewMem())
	appendRecords(t, source, 0, n)
	some := func(seq uint64) bool { return seq > 20 && seq%50 != 3 && seq/100 != 4 }
	for _, dictionaries := range [][][]byte{source.Dictionaries(), nil} {
		disk := vfs.NewCrashableMem()
		l := create(t, disk)
		must(t, loadPacked(l, dictionaries, pack(t, source, dictionaries, some)))
		syncAt(t, l, 1)
		l = open(t, disk.CrashClone(vfs.CrashCloneCfg{}))
		wantRecords(t, l, n, some)
		appendRecords(t, l, n, n+1)
		_, err := l.Rewrite(l.Rewritable(), math.MaxInt64, func(*Record) (bool, error) { return true, nil })
		must(t, err)
		wantRecords(t, l, n+1, some)
	}
}

func TestCompressedBlocksAreCopiedUnchanged(t *testing.T) {
	const n = 600
	source, l := create(t, vfs.NewMem()), create(t, vfs.NewMem())
	appendValues(t, source, n, func(i uint64) []byte { return object(1+i/300, i) })
	blocks := pack(t, source, source.Dictionaries(), all)
	must(t, loadPacked(l, source.Dictionaries(), blocks))
	must(t, l.Seal())
	var sent []byte
	for _, info := range source.Segments() {
		path := source.disk.PathJoin(testDir, fileName(info.ID))
		content := readFile(t, source.disk, path)
		if sent = append(sent, content[:info.DataBytes]...); !bytes.Equal(readFile(t, l.disk, path), content) {
			t.Fatalf("%s differs", path)
		}
	}
	if len(source.Dictionaries()) < 2 || !bytes.Equal(blocks, sent) || !reflect.DeepEqual(l.Segments(), source.Segments()) {
		t.Errorf("%d bytes were packed as %d, or the segments differ", len(sent), len(blocks))
	}
}

func TestLargeRecordIsPackedAlone(t *testing.T) {
	source := create(t, vfs.NewMem())
	sizes := []uint32{0, blockBytes + 1, 0, blockBytes + 1, blockBytes + 1, 0}
	appendValues(t, source, uint64(len(sizes)), func(i uint64) []byte { return make([]byte, sizes[i]) })
	var p Packer
	for seq := range uint64(len(sizes) + 1) {
		taken, err := p.AddAlone(source.NewReader(), seq)
		if err != nil || taken != (seq < uint64(len(sizes)) && Alone(sizes[seq])) {
			t.Fatalf("record %d: got %t, %v", seq, taken, err)
		}
	}
	l := create(t, vfs.NewMem())
	if must(t, loadPacked(l, nil, p.Take())); l.Segments()[0].Records != 3 {
		t.Errorf("the blocks hold %d records", l.Segments()[0].Records)
	}
}

func TestLoaderRefusesBadBlocks(t *testing.T) {
	source := create(t, vfs.NewMem())
	appendValues(t, source, 300, pod)
	dictionaries := source.Dictionaries()
	blocks := pack(t, source, dictionaries, func(seq uint64) bool { return seq >= 298 })
	refused := func(name string, dictionaries [][]byte, blocks []byte) {
		t.Helper()
		if err := loadPacked(create(t, vfs.NewMem()), dictionaries, blocks); !errors.Is(err, engine.ErrCorrupt) {
			t.Errorf("%s: got %v", name, err)
		}
	}
	for i := range blocks {
		changed := bytes.Clone(blocks)
		changed[i] ^= 1 << (i % 8)
		refused("a flipped bit", dictionaries, changed)
	}
	malformed := append(make([]byte, headerBytes), 1, 1, 1)
	fillHeader(malformed, 0)
	var tooMany [][]byte
	for i := range uint64(dictionariesMax + 1) {
		tooMany = append(tooMany, text(i, 100))
	}
	refused("a malformed record", nil, malformed)
	refused("a truncated block", dictionaries, blocks[:len(blocks)-1])
	refused("repeated blocks", dictionaries, slices.Concat(blocks, blocks))
	refused("a missing dictionary", nil, blocks)
	refused("a short dictionary", [][]byte{{1}}, nil)
	refused("too many dictionaries", tooMany, nil)
}
