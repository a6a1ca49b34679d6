package segment

import (
	"errors"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// earlierMarksMax limits the earlier marks in the manifest.
const earlierMarksMax = 24

// OpenCorrupt is Open for a repair. It reads all segments, and returns a log whose readers pass over
// the corrupt blocks. The caller must not append to that log. Rewrite accepts all its segments.
func OpenCorrupt(disk vfs.FS, dir string, segmentBytes int64, proceed func(done, total int64) error) (*Log, error) {
	var content image
	return openLog(disk, dir, segmentBytes, func(l *Log, info Info) (*file, error) {
		path := disk.PathJoin(dir, fileName(info.ID))
		if err := errors.Join(proceed(int64(info.First), int64(l.end.Next)), content.load(disk, path)); err != nil {
			return nil, err
		}
		found, err := content.scan(info, l.dictionaries, func(*Record) error { return nil })
		if err != nil {
			return nil, err
		}
		if !found.corrupt {
			return l.openFile(info)
		}
		s := &file{path: path, first: info.First, info: info, written: info.Bytes(), synced: info.Bytes(), blocks: found.blocks, damage: &found}
		if found.records > 0 {
			s.f, err = disk.Open(path)
		}
		return s, err
	})
}

// Damage returns what OpenCorrupt has found: the unreadable records, and the IDs of the corrupt segments.
func (l *Log) Damage() (gaps Gaps, segments []uint64) {
	for _, f := range *l.files.Load() {
		if f.damage != nil {
			gaps, segments = append(gaps, f.damage.gaps...), append(segments, f.describe().ID)
		}
	}
	return gaps, segments
}

// readable returns the number of records that a Reader finds in a segment.
func (l *Log) readable(info Info) int64 {
	for _, f := range *l.files.Load() {
		if f.damage != nil && f.first == info.First {
			return f.damage.records
		}
	}
	return info.Records
}

// remember adds the synced mark to the earlier ones, before next replaces it. It thins the marks out
// so that their distances grow with their age. The caller holds manifestMu.
func (l *Log) remember(next Mark) {
	if l.synced.Position.Stamp == 0 || l.synced.Next == next.Next {
		return // a store has no position while it is loaded
	}
	if l.earlier = append(l.earlier, l.synced); len(l.earlier) <= earlierMarksMax {
		return
	}
	densest, least := 1, math.Inf(1)
	for i := 1; i < len(l.earlier)-1; i++ {
		before, after := l.earlier[i-1].Next, l.earlier[i+1].Next
		if distance := float64(after-before) / float64(next.Next-after); distance < least {
			densest, least = i, distance
		}
	}
	l.earlier = slices.Delete(l.earlier, densest, densest+1)
}

// LastIntact returns the latest known mark before the first unreadable record, or the zero Mark.
func (l *Log) LastIntact() Mark {
	l.manifestMu.Lock()
	defer l.manifestMu.Unlock()
	gaps, _ := l.Damage()
	if len(gaps) == 0 {
		return l.synced
	}
	for _, m := range slices.Backward(l.earlier) {
		if m.Next <= gaps[0].From {
			return m
		}
	}
	return Mark{}
}

// CopyIntact fills the empty log in dir with the records before LastIntact. The two logs share their
// intact, sealed segments through hard links if the file system allows.
func (l *Log) CopyIntact(dir string) (err error) {
	mark := l.LastIntact()
	target, err := Open(l.disk, dir, l.segmentBytes)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, target.Close()) }()
	target.nextID.Store(l.nextID.Load())
	target.earlier = slices.DeleteFunc(slices.Clone(l.earlier), func(m Mark) bool { return m.Next >= mark.Next })
	var files []*file
	target.files.Store(&files)
	for _, f := range *l.files.Load() {
		if f.first >= mark.Next {
			break
		}
		copied, err := l.copyFile(f, target, mark.Next)
		if copied != nil {
			files = append(files, copied)
		}
		if err != nil {
			return err
		}
	}
	return target.Sync(mark)
}

// copyFile gives target a sealed segment with the records of f before end. The caller closes the
// result, even after an error.
func (l *Log) copyFile(f *file, target *Log, end uint64) (*file, error) {
	info := f.describe()
	if f.damage == nil && info.sealed() && info.Next <= end {
		if err := vfs.LinkOrCopy(l.disk, f.path, l.disk.PathJoin(target.dir, fileName(info.ID))); err != nil {
			return nil, err
		}
		for _, id := range info.Dictionaries {
			if target.dictionaries.has(id) {
				continue
			}
			if err := target.dictionaries.save(l.dictionaries.all()[id].content); err != nil {
				return nil, err
			}
		}
		return target.openFile(info)
	}
	w := rewriter{log: target, reader: l.NewReader(), room: math.MaxInt64, keep: func(r *Record) (bool, error) { return r.Seq < end, nil }}
	if err := w.copy(info); err != nil || w.output == nil {
		return w.output, err
	}
	return w.output, w.finish()
}
