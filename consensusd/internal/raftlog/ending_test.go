package raftlog

import (
	"errors"
	"syscall"
	"testing"

	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// sizelessFile fails to report its size.
type sizelessFile struct{ filesys.File }

func (sizelessFile) Size() (int64, error) { return 0, syscall.EIO }

func TestTailIsNotRewrittenWithoutTheSizeOfItsFile(t *testing.T) {
	l := startedLog(t, newDisk())
	s := l.active()
	err := newSegment("d", s.seq, sizelessFile{s.file}).rewriteTail(l.w.pos, l.w.pos)
	if !errors.Is(err, syscall.EIO) {
		t.Errorf("got %v", err)
	}
}

func TestClosedLogHasNoTornWrite(t *testing.T) {
	d := newDisk()
	l := startedLog(t, d)
	path := l.active().path
	last := l.w.pos
	must(t, l.Append(hard(1, 0, 3), nil, nil))
	must(t, l.Close())
	d.files[path].data[last+headerBytes]++
	_, err := Open(smallLogOn(d.clone()))
	if !isDamage(err) {
		t.Errorf("Open returned %v, want a DamageError", err)
	}
}

// undeletableFS fails to remove a file.
type undeletableFS struct{ filesys.FS }

func (undeletableFS) Remove(string) error { return syscall.EIO }

func TestNoLogIsCreatedBesideAnEarlierWatermark(t *testing.T) {
	d := newDisk()
	d.files["d/"+watermarkName] = &inode{}
	o := smallLogOn(d)
	o.FS = undeletableFS{o.FS}
	_, err := Create(o, nil)
	if !errors.Is(err, syscall.EIO) {
		t.Errorf("got %v", err)
	}
}
