package raftlog

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/quartet-kv/quartet/services/lib/filesys"
)

const testPageBytes = 4096

// eachCorruption calls check with a copy of the disk for every way to corrupt one file: each page
// overwritten with zeros or with random bytes, the file cut at various lengths, the file deleted.
func eachCorruption(d *disk, check func(name string, corrupt *disk)) {
	random := rand.NewChaCha8([32]byte{})
	for _, path := range slices.Sorted(maps.Keys(d.files)) {
		try := func(name string, corrupt func(n *inode)) {
			c := d.clone()
			corrupt(c.files[path])
			check(path+": "+name, c)
		}
		size := len(d.files[path].data)
		for at := 0; at < size; at += testPageBytes {
			end := min(at+testPageBytes, size)
			try(fmt.Sprint("zeros at ", at), func(n *inode) { clear(n.data[at:end]) })
			try(fmt.Sprint("random bytes at ", at), func(n *inode) { _, _ = random.Read(n.data[at:end]) })
			for _, length := range []int{at, (at + end) / 2, end - 1} {
				try(fmt.Sprint("cut at ", length), func(n *inode) { n.data = n.data[:length:length] })
			}
		}
		c := d.clone()
		delete(c.files, path)
		check(path+": missing", c)
	}
}

// TestCorruptPagesAndFiles checks that Open either returns every acknowledged entry or refuses the
// log, and that Salvage agrees with Open and keeps a prefix of the entries.
func TestCorruptPagesAndFiles(t *testing.T) {
	for name, stop := range map[string]func(*Log){
		"killed": func(l *Log) { crash(t, l) },
		"closed": func(l *Log) { must(t, l.Close()) },
	} {
		t.Run(name, func(t *testing.T) {
			d := newDisk()
			o := Options{Dir: "d", FS: d, SegmentBytes: 4 * testPageBytes}
			l := create(t, o)
			for i := uint64(1); i <= 560; i++ {
				must(t, l.Append(hard(1, 1, i-1), ents(i, i, 1), nil))
			}
			want := contentOf(t, l)
			stop(l)
			if n := len(segments(t, o)); n < 3 {
				t.Fatalf("only %d segments", n)
			}
			eachCorruption(d, func(name string, corrupt *disk) {
				dir := t.TempDir()
				for path, n := range corrupt.files {
					f, err := filesys.OS().OpenFile(filepath.Join(dir, filepath.Base(path)), os.O_RDWR|os.O_CREATE)
					must(t, err)
					_, err = f.WriteAt(n.data, 0)
					must(t, err)
					must(t, f.Close())
				}
				o.FS = corrupt
				l, refused := Open(o)
				if refused == nil {
					if diff := want.diff(contentOf(t, l)); diff != "" {
						t.Errorf("%s: accepted with %s", name, diff)
					}
					must(t, l.Close())
				} else if !isDamage(refused) {
					t.Errorf("%s: %v", name, refused)
				}

				to := Options{Dir: filepath.Join(dir, "salvaged"), SegmentBytes: o.SegmentBytes}
				damage, err := Salvage(Options{Dir: dir, SegmentBytes: o.SegmentBytes}, to.Dir)
				if (damage == nil) != (refused == nil) || err != nil && !isDamage(err) {
					t.Errorf("%s: Open returns %v, Salvage %v and %v", name, refused, damage, err)
				}
				if err != nil {
					return
				}
				l = open(t, to)
				got := contentOf(t, l)
				if diff := got.diff(content{want.meta, got.hs, got.snap, 1, got.last, want.entries[:got.last]}); diff != "" {
					t.Errorf("%s: salvaged %s", name, diff)
				}
				must(t, l.Close())
			})
		})
	}
}
