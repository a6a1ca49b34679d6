package raftlog

import (
	"bytes"
	"maps"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"

	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// Each case leaves only one kind of evidence that the lost data had been synced.
func TestOpenRefusesALogThatHasLostSyncedData(t *testing.T) {
	for name, lose := range map[string]func(*disk, *Log){
		"mark": func(d *disk, l *Log) {
			delete(d.files, l.watermarkPath())
			d.files[l.active().path].data[l.headerEnd()+headerBytes]++
		},
		"offset of the watermark": func(d *disk, l *Log) { clear(d.files[l.active().path].data[l.headerEnd():]) },
		"segment of the watermark": func(d *disk, l *Log) {
			first := l.active().path
			old := d.clone()
			must(t, appendWithRotation(l))
			delete(d.files, l.active().path)
			d.files[first] = old.files[first]
		},
		"commit index": func(_ *disk, l *Log) { must(t, l.Append(hard(1, 0, 4), nil, nil)) },
	} {
		d := newDisk()
		lose(d, startedLog(t, d))
		_, err := Open(smallLogOn(d.clone()))
		if !isDamage(err) {
			t.Errorf("%s: Open returned %v, want a DamageError", name, err)
		}
	}
}

func TestUnsyncedCommitIndexesMayReachTheDiskInAnyOrder(t *testing.T) {
	for seed := range uint64(8) {
		d := newDisk()
		l := startedLog(t, d)
		for range 8 {
			must(t, l.Append(hard(1, 0, 3), nil, nil))
		}
		d.cut(rand.New(rand.NewPCG(seed, 0)))
		recovered := open(t, smallLogOn(d))
		wantContent(t, recovered, contentOf(t, l))
		// A later recovery could take the rest of a torn write for new records.
		rest := d.files[recovered.active().path].data[recovered.w.pos:]
		if len(bytes.Trim(rest, "\x00")) > 0 {
			t.Errorf("seed %d: parts of the torn write remain", seed)
		}
	}
}

func TestSnapshotOutlastsTheSegmentOfItsRecord(t *testing.T) {
	d := newDisk()
	l := startedLog(t, d)
	must(t, l.Truncate(3, nil, []byte("members")))
	first := l.active().path
	must(t, appendWithRotation(l))
	delete(d.files, first)
	wantContent(t, open(t, smallLogOn(d.clone())), contentOf(t, l))
}

// unreadableFile fails each read.
type unreadableFile struct{ filesys.File }

func (unreadableFile) ReadAt([]byte, int64) (int, error) { return 0, syscall.EIO }

func TestTailIsNotRewrittenFromABadRead(t *testing.T) {
	d := newDisk()
	l := startedLog(t, d)
	s := l.active()
	file := d.files[s.path]
	before := slices.Clone(file.data)
	err := newSegment("d", s.seq, unreadableFile{s.file}).rewriteTail(l.w.pos, l.w.pos)
	if err == nil || !bytes.Equal(file.data, before) {
		t.Errorf("after a failed read, the rewrite succeeded or changed the file; the error is %v", err)
	}
	clear(file.data[s.headerEnd:])
	err = s.rewriteTail(s.headerEnd, l.w.pos)
	if err == nil {
		t.Error("the rewrite accepted records that the page cache has lost")
	}
}

func TestNewLogRemovesTheFilesOfAnEarlierLog(t *testing.T) {
	d := newDisk()
	leftovers := map[string]*inode{"d/" + watermarkName: {}, "d/" + segmentName(2) + tmpSuffix: {}}
	maps.Copy(d.files, leftovers)
	create(t, smallLogOn(d))
	for path, file := range leftovers {
		if d.durable[path] == file {
			t.Errorf("a recovery could take %s for a part of the new log", path)
		}
	}
}
