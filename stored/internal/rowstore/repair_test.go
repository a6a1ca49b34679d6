package rowstore

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

func quietly(int64, int64) error { return nil }

// corruptFixture returns a closed store that is compacted in the middle. One of its segments is
// missing or has 8 wrong bytes.
func corruptFixture(t *testing.T, seed uint64, disk vfs.FS) *fixture {
	f := newFixture(t, seed, small(onPebble(disk)))
	for range 2 * 16 { // more checkpoints than the manifest keeps
		f.write(10)
		f.checkpoint()
		if f.stamp == 150 { // makes all earlier versions obsolete
			f.stamp++
			for _, r := range f.existing("k", "l", f.stamp) {
				r.Value, r.Stamp = nil, f.stamp
				f.versions[string(r.Key)] = append(f.versions[string(r.Key)], r)
				must(t, f.store.Append(r))
			}
		}
	}
	if f.floor = 200; seed%2 == 0 {
		_, err := f.store.Purge(f.floor, proceed)
		must(t, err)
	}
	must(t, f.store.Close())
	names, err := disk.List("/store/segments")
	must(t, err)
	slices.Sort(names)
	path := "/store/segments/" + names[int(seed)%(len(names)-1)]
	if seed%5 == 0 {
		must(t, disk.Remove(path))
		return f
	}
	file, err := disk.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	must(t, err)
	stat, err := file.Stat()
	must(t, err)
	_, err = file.WriteAt([]byte("corrupt!"), []int64{0, stat.Size() / 2, stat.Size() - 8}[seed%3])
	must(t, errors.Join(err, file.Sync(), file.Close()))
	return f
}

func (f *fixture) excise() error {
	r, err := OpenRepair(f.config, quietly)
	must(f.t, err)
	err = r.ProveObsolete(func(engine.Reader) (Retention, error) {
		return Retention{Compact: int64(f.floor), Revision: int64(f.stamp), Floor: f.floor}, nil
	}, proceed)
	if err == nil {
		err = r.Excise(proceed)
	}
	return errors.Join(err, r.Close())
}

func TestRepairAgreesWithModel(t *testing.T) {
	excised, rewound := 0, 0
	for seed := range seeds(26) {
		disk := &cuttableDisk{mem: vfs.NewCrashableMem(), random: rand.New(rand.NewPCG(seed, 1))}
		f := corruptFixture(t, seed, disk.fs())
		disk.cutAfter(30 + f.random.Int64N(80))
		if err := f.excise(); errors.Is(err, errNeeded) {
			rewound++
			r, err := OpenRepair(f.config, quietly)
			must(t, err)
			f.config.Dir, f.floor = "/copy", 160
			must(t, errors.Join(Create(f.config.FS, "/copy"), r.CopyIntact("/copy"), r.Close()))
			_, intact := r.Positions()
			if f.floor = min(f.floor, intact.Stamp); intact.Stamp < 100 {
				t.Fatalf("seed %d: the store returns to stamp %d", seed, intact.Stamp)
			}
		} else {
			must(t, err)
			if excised++; disk.clone.Load() != nil {
				f.config = small(onPebble(disk.clone.Load()))
				_ = f.excise() // fails if the power cut came after the last rewrite
			}
		}
		f.open()
		must(t, f.store.Scrub(func(int) error { return nil }))
		f.write(5)
		f.checkpoint()
		f.rebuild()
		f.checkAll()
	}
	if excised == 0 || rewound == 0 {
		t.Errorf("%d stores were rewritten and %d rewound", excised, rewound)
	}
}

func TestOnlyALastingReadErrorIsCorruption(t *testing.T) {
	for _, name := range []string{".seg", "MANIFEST"} {
		c, failures := onMemory(), 0
		c.FS = errorfs.Wrap(c.FS, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if failures > 0 && strings.HasSuffix(op.Path, name) {
				failures--
				return syscall.EIO
			}
			return nil
		}))
		f := newFixture(t, 1, c)
		f.write(10)
		f.checkpoint()
		failures = 1
		must(t, f.store.Scrub(func(int) error { return nil }))
		failures = 100
		if err := f.store.Scrub(func(int) error { return nil }); !errors.Is(err, engine.ErrCorrupt) {
			t.Errorf("%s: the scrub returned %v", name, err)
		}
	}
}
