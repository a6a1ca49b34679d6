package segment

import (
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// awaitWorkers returns when no worker of the log is running.
func awaitWorkers(l *Log) {
	if l.tail == nil {
		return
	}
	for _, b := range l.tail.batches {
		if b.done != nil {
			<-b.done
		}
	}
}

// stallWorker gives the open batch to a worker that runs only when resume is called.
func stallWorker(l *Log) (resume func()) {
	b := l.tail.openBatch()
	b.encoder, b.done = l.encoder, make(chan struct{})
	return func() {
		b.finish(&l.compressor, b.encoder)
		close(b.done)
	}
}

func createWithDefaultSize(t testing.TB, disk vfs.FS) *Log {
	l := create(t, disk)
	l.segmentBytes = DefaultBytes
	return l
}

func TestSlowWorkerLimitsMemoryAndHidesNoRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 6000 // more than unwrittenBytesMax
		disk := vfs.NewCrashableMem()
		l := createWithDefaultSize(t, disk)
		appendRecords(t, l, 0, 10)
		syncAt(t, l, 1)
		appendRecords(t, l, 10, 20)
		resume := stallWorker(l)
		var appender sync.WaitGroup
		appender.Go(func() { appendRecords(t, l, 20, n) })
		synctest.Wait()

		info := l.Segments()[0]
		if info.Next == n || info.DataBytes < unwrittenBytesMax || info.DataBytes > unwrittenBytesMax+pooledBytesMax {
			t.Errorf("Append has accepted %d records of %d bytes", info.Next, info.DataBytes)
		}
		wantRecords(t, l, info.Next, all)
		wantRecords(t, open(t, disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 0))})), 10, all)

		resume()
		appender.Wait()
		syncAt(t, l, 2)
		wantRecords(t, open(t, disk.CrashClone(vfs.CrashCloneCfg{})), n, all)
	})
}

func TestReadersFollowTheWorkers(t *testing.T) {
	const n = 2000
	l := create(t, vfs.NewMem())
	var appended atomic.Uint64
	var readers sync.WaitGroup
	appendRecords(t, l, 0, 1)
	readers.Go(func() {
		var got Record
		for last := uint64(0); last < n-1; last = appended.Load() {
			seq := last - rand.Uint64N(min(last+1, 30))
			if err := l.NewReader().Read(seq, &got); err != nil || !sameRecord(got, recordAt(seq)) {
				t.Errorf("Read of record %d returned record %d and %v", seq, got.Seq, err)
				return
			}
		}
	})
	for seq := uint64(1); seq < n; seq++ {
		appendRecords(t, l, seq, seq+1)
		appended.Store(seq)
	}
	readers.Wait()
}

func TestWorkersAdaptTheDictionary(t *testing.T) {
	const perFamily = 1000
	l := create(t, vfs.NewMem())
	value := func(i uint64) []byte { return object(1+i/perFamily, i) }
	for i := range uint64(2 * perFamily) {
		must(t, l.Append(&Record{Value: value(i)}))
	}
	wantValues(t, l, 2*perFamily, value)
	last := l.Segments()[len(l.Segments())-2]
	if n := len(l.Dictionaries()); n < 2 || n > 4 || last.PlainBytes() < 5*last.Bytes() {
		t.Errorf("with %d dictionaries, %d bytes take %d", n, last.PlainBytes(), last.Bytes())
	}
}

func TestRewriteKeepsTheDictionaryOfAnUnwrittenBatch(t *testing.T) {
	const n = 200
	disk := vfs.NewMem()
	l := create(t, disk)
	appendValues(t, l, n, pod)
	must(t, l.Append(&Record{Value: pod(n)}))
	resume := stallWorker(l)
	must(t, l.adopt(&proposal{object(2, 0), newEncoder(object(2, 0))}))
	_, err := l.Rewrite(l.Rewritable(), math.MaxInt64, func(*Record) (bool, error) { return false, nil })
	must(t, err)
	resume()
	syncAt(t, l, 2)
	if len(l.Segments()[0].Dictionaries) == 0 {
		t.Fatal("the batch has used no dictionary")
	}
	wantRange(t, open(t, disk), n, n+1, pod)
}

func TestFullDiskWithUnwrittenBatches(t *testing.T) {
	disk := vfs.NewMem()
	must(t, create(t, disk).Close())
	var full atomic.Bool
	l := open(t, errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if full.Load() && op.Kind == errorfs.OpFileWriteAt {
			return syscall.ENOSPC
		}
		return nil
	})))
	appendRecords(t, l, 0, 20)
	syncAt(t, l, 1)
	full.Store(true)
	var err error
	for seq := uint64(20); err == nil && seq < 1000; seq++ {
		r := recordAt(seq)
		err = l.Append(&r)
	}
	_, markErr := l.Mark(engine.Position{Stamp: 2})
	if !errors.Is(err, syscall.ENOSPC) || !errors.Is(markErr, syscall.ENOSPC) {
		t.Errorf("Append returned %v, and Mark %v", err, markErr)
	}
	wantRecords(t, l, l.Segments()[0].Next, all)
	must(t, l.Close())
	wantRecords(t, open(t, disk), 20, all)
}

// BenchmarkAppendText appends values of 14 KB of text. The time that Append does not wait for workers is serial.
func BenchmarkAppendText(b *testing.B) {
	const valueBytes, wordBytes = 14_000, 24
	words := slices.Collect(slices.Chunk(text(1, 200*wordBytes), wordBytes))
	values := make([][]byte, 1000)
	for i := range values {
		for len(values[i]) < valueBytes {
			values[i] = append(values[i], words[rand.IntN(len(words))]...)
		}
	}
	dir := b.TempDir()
	must(b, Create(vfs.Default, dir))
	l, err := Open(vfs.Default, dir, DefaultBytes)
	must(b, err)
	defer l.Close()
	for i := 0; b.Loop(); i++ {
		must(b, l.Append(&Record{Value: values[i%len(values)]}))
	}
}
