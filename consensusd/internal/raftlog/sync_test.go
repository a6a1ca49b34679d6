package raftlog

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
)

// syncedOnly returns the disk after a power cut that loses every unsynced change.
func (d *disk) syncedOnly() *disk {
	synced := newDisk()
	for path, n := range d.durable {
		synced.files[path] = &inode{data: n.synced}
	}
	return synced.clone()
}

func smallLogOn(d *disk) Options { return Options{Dir: "d", FS: d, SegmentBytes: segmentBytesMin} }

// startedLog returns a log with three entries, and with no vote in term 1.
func startedLog(t *testing.T, d *disk) *Log {
	l := create(t, smallLogOn(d))
	must(t, l.Append(hard(1, 0, 3), ents(1, 3, 1), nil))
	return l
}

func wantContent(t *testing.T, l *Log, want content) {
	t.Helper()
	diff := normal(contentOf(t, l)).diff(normal(want))
	if diff != "" {
		t.Fatalf("the log and the expected content differ: %s", diff)
	}
}

func appendWithRotation(l *Log) error {
	last, _ := l.LastIndex()
	return l.Append(nil, []*raftpb.Entry{ent(last+1, 1, strings.Repeat("x", segmentBytesMin))}, nil)
}

// syncedWrites has one write to a startedLog for each reason to sync.
var syncedWrites = map[string]func(*Log) error{
	"vote":                     func(l *Log) error { return l.Append(hard(1, 2, 3), nil, nil) },
	"term":                     func(l *Log) error { return l.Append(hard(2, 0, 3), nil, nil) },
	"entry":                    func(l *Log) error { return l.Append(nil, ents(4, 4, 1), nil) },
	"empty entry":              func(l *Log) error { return l.Append(hard(1, 0, 3), []*raftpb.Entry{ent(4, 1, "")}, nil) },
	"snapshot":                 func(l *Log) error { return l.ApplySnapshot(snapAt(9, 1, "members")) },
	"truncation":               func(l *Log) error { return l.Truncate(2, nil, nil) },
	"metadata":                 func(l *Log) error { return l.SetMeta([]byte("new")) },
	"entry with rotation":      appendWithRotation,
	"metadata with rotation":   func(l *Log) error { return l.SetMeta(make([]byte, segmentBytesMin)) },
	"truncation with rotation": func(l *Log) error { return l.Truncate(3, nil, make([]byte, segmentBytesMin)) },
}

func TestEachKindOfWriteIsDurableWhenItReturns(t *testing.T) {
	for name, write := range syncedWrites {
		t.Run(name, func(t *testing.T) {
			d := newDisk()
			l := startedLog(t, d)
			before := contentOf(t, l)
			must(t, write(l))
			if before.diff(contentOf(t, l)) == "" {
				t.Fatal("the write changed nothing")
			}
			wantContent(t, open(t, smallLogOn(d.syncedOnly())), contentOf(t, l))
		})
	}
}

// failOnce fails only the operation with the given number, so that a later error cannot hide an ignored one. The result
// receives the name of that operation. Removals never fail, because the log tolerates their errors.
func (d *disk) failOnce(number int) *string {
	failed := new(string)
	d.fail = func(op, path string) error {
		if op == "remove" {
			return nil
		}
		number--
		if number != -1 {
			return nil
		}
		*failed = op + " " + path
		return syscall.EIO
	}
	return failed
}

func TestEachFailedOperationFailsTheWriteAndAllLaterWrites(t *testing.T) {
	for name, write := range syncedWrites {
		t.Run(name, func(t *testing.T) {
			for number := 0; ; number++ {
				d := newDisk()
				l := startedLog(t, d)
				before := contentOf(t, l)
				failed := d.failOnce(number)
				err := write(l)
				if *failed == "" {
					return
				}
				if !errors.Is(err, syscall.EIO) || write(l) == nil {
					t.Fatalf("after a failed %s, the write or its repetition succeeded; the first error is %v", *failed, err)
				}
				wantContent(t, l, before)
				open(t, smallLogOn(d.syncedOnly()))
				d.cut(rand.New(rand.NewPCG(uint64(number), 0)))
				open(t, smallLogOn(d))
			}
		})
	}
}

func createCloseAndOpen(d *disk) error {
	l, err := Create(smallLogOn(d), nil)
	if err == nil {
		err = l.Close()
	}
	if err == nil {
		_, err = Open(smallLogOn(d))
	}
	return err
}

func TestCreateCloseAndOpenReturnEachError(t *testing.T) {
	for number := 0; ; number++ {
		d := newDisk()
		failed := d.failOnce(number)
		err := createCloseAndOpen(d)
		if *failed == "" {
			must(t, err)
			return
		}
		if !errors.Is(err, syscall.EIO) {
			t.Errorf("operation %d (%s) failed, but the error is %v", number, *failed, err)
		}
	}
}

// The simulated disk has no parent directory and evicts dirty pages, so its power cuts cannot show the need for some syncs.
func TestOrderOfWritesAndSyncs(t *testing.T) {
	d := newDisk()
	var ops []string
	d.fail = func(op, path string) error {
		if path == watermarkName {
			op += "-watermark"
		}
		ops = append(ops, op)
		return nil
	}
	want := func(call, sequence string) {
		t.Helper()
		if !slices.Equal(ops, strings.Fields(sequence)) {
			t.Errorf("%s: got %v, want [%s]", call, ops, sequence)
		}
		ops = nil
	}
	const (
		prepare = "create allocate write sync syncdir "
		seal    = "write truncate sync "
		reveal  = "rename syncdir "
		mark    = "write write-watermark "
		batch   = "write sync " + mark
	)
	l := startedLog(t, d)
	want("Create and Append", prepare+reveal+"syncdir create-watermark write-watermark "+batch)
	must(t, appendWithRotation(l))
	want("Append with rotation", prepare+seal+reveal+batch)
	must(t, l.Truncate(3, nil, nil))
	want("Truncate with rotation", prepare+seal+reveal+batch+"remove")
	must(t, l.Append(hard(1, 0, 4), nil, nil))
	want("Append of a commit index", "write")
	must(t, l.Close())
	want("Close", "sync "+mark+"sync sync-watermark")
	open(t, smallLogOn(d))
	want("Open", "sync evict write sync syncdir syncdir "+mark)
}

func TestRestartMakesAnInterruptedRotationDurable(t *testing.T) {
	for number := 0; ; number++ {
		d := newDisk()
		d.failedSyncLoses = true
		l := startedLog(t, d)
		d.failOnce(number)
		err := appendWithRotation(l)
		if err == nil {
			return
		}
		crash(t, l)
		l = open(t, smallLogOn(d))
		if d.durable[l.active().path] == nil {
			t.Errorf("operation %d failed, and the active segment lacks its final name", number)
		}
		wantContent(t, open(t, smallLogOn(d.syncedOnly())), contentOf(t, l))
	}
}
