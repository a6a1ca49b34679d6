package rowstore

import (
	"errors"
	"path"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/stored/internal/engine"
	"github.com/quartet-kv/quartet/stored/internal/engine/memory"
)

// stepRecorder is an engine that records its changes, the renames and removals of files, and the syncs of the store's
// directory. It fails the step with the number failAt, counted from 1.
type stepRecorder struct {
	engine.Engine
	steps  []string
	failAt int
}

func (r *stepRecorder) record(step string) error {
	r.steps = append(r.steps, step)
	if len(r.steps) == r.failAt {
		return syscall.EIO
	}
	return nil
}

func (r *stepRecorder) Write(rows []engine.Row) error {
	return errors.Join(r.record("write index"), r.Engine.Write(rows))
}

func (r *stepRecorder) Sync(mark uint64) error {
	return errors.Join(r.record("sync index"), r.Engine.Sync(mark))
}

func (r *stepRecorder) Purge(versions []engine.Version) error {
	return errors.Join(r.record("purge index"), r.Engine.Purge(versions))
}

func (r *stepRecorder) onFile(op errorfs.Op) error {
	name := strings.TrimSuffix(path.Base(op.Path), durable.TempSuffix)
	if path.Ext(name) == ".seg" {
		name = "segment"
	}
	switch {
	case op.Kind == errorfs.OpRename:
		return r.record("replace " + name)
	case op.Kind == errorfs.OpRemoveAll:
		return r.record("remove " + name)
	case op.Kind == errorfs.OpOpenDir && name == "store":
		return r.record("sync directory")
	}
	return nil
}

// recordedFixture returns a store with three versions of one row. Its checkpoint has the first two.
func recordedFixture(t *testing.T, failAt int) (*fixture, *stepRecorder) {
	r := &stepRecorder{Engine: memory.New()}
	c := onMemory()
	c.FS = errorfs.Wrap(c.FS, errorfs.InjectorFunc(r.onFile))
	c.OpenIndex = func(string, func(error)) (engine.Engine, error) { return r, nil }
	f := newFixture(t, 1, c)
	f.put([]byte("p"), 1)
	f.put([]byte("p"), 1)
	must(t, f.store.Seal())
	f.checkpoint()
	f.put([]byte("p"), 1)
	r.steps = nil
	r.failAt = failAt
	return f, r
}

func importWithBackgroundCheckpoint(s *Store) error {
	s.config.BufferBytes = 1
	importer := NewImporter(s, proceed)
	err := importer.Import(engine.Row{Key: []byte("p"), Stamp: 4})
	return errors.Join(err, importer.Finish(engine.Position{Stamp: 4}))
}

func TestEachDurableStepNeedsThePreviousOne(t *testing.T) {
	const (
		checkpoint = "replace MANIFEST, write index"
		save       = "sync index, replace BLOCKS, sync directory"
	)
	for name, c := range map[string]struct {
		run   func(*Store) error
		steps string
	}{
		"checkpoint": {func(s *Store) error { return s.Checkpoint(engine.Position{Stamp: 3}) }, checkpoint},
		"import":     {importWithBackgroundCheckpoint, checkpoint + ", replace MANIFEST"},
		"close":      {(*Store).Close, save},
		"collect":    {func(s *Store) error { return s.Collect(0, ampleRoom, proceed) }, save},
		"purge": {func(s *Store) error {
			_, err := s.Purge(2, proceed)
			return err
		}, save + ", purge index, sync index"},
		"drop the index": {
			func(s *Store) error { return DropIndex(s.config.FS, s.config.Dir) },
			"remove BLOCKS, sync directory, remove index, sync directory, replace REBUILD, sync directory, replace BLOCKS, sync directory",
		},
		"move the index": {func(s *Store) error {
			return errors.Join(s.config.FS.MkdirAll("/next/"+indexDir, 0o700), MoveIndex(s.config.FS, "/next", s.config.Dir))
		}, "remove index, replace index, sync directory, remove REBUILD"},
	} {
		steps := strings.Split(c.steps, ", ")
		for i := range steps {
			f, r := recordedFixture(t, i+1)
			err := c.run(f.store)
			if !errors.Is(err, syscall.EIO) || !slices.Equal(r.steps, steps[:i+1]) {
				t.Errorf("%s: steps %q and error %v, want %q and the error of the last step", name, r.steps, err, steps[:i+1])
			}
			if f.store.Synced().Stamp > 2 {
				t.Errorf("%s: the synced position moved although %q failed", name, steps[i])
			}
		}
	}
}

// A second sync may succeed without writing what the first one has lost.
func TestFailedSyncIsNotRepeated(t *testing.T) {
	f, _ := recordedFixture(t, 1)
	for attempt := range 2 {
		err := f.store.Checkpoint(engine.Position{Stamp: f.stamp})
		if !errors.Is(err, syscall.EIO) {
			t.Errorf("attempt %d returned %v", attempt, err)
		}
	}
}

func TestPurgeRefusesAFloorAboveTheCheckpoint(t *testing.T) {
	f, r := recordedFixture(t, 0)
	_, err := f.store.Purge(f.stamp, proceed)
	if err == nil || len(r.steps) > 0 {
		t.Errorf("Purge returned %v after the steps %q", err, r.steps)
	}
}

func TestCollectKeepsRecordsThatAreSyncedButNotIndexed(t *testing.T) {
	f, _ := recordedFixture(t, 0)
	must(t, f.store.Seal())
	c, err := f.store.Begin(engine.Position{Stamp: f.stamp})
	must(t, err)
	must(t, c.Sync())
	must(t, f.store.Collect(0, ampleRoom, proceed))
	must(t, c.Finish())
	_, stamp, err := f.store.Get([]byte("p"), f.stamp)
	if err != nil || stamp != f.stamp {
		t.Errorf("Get returned the stamp %d and %v, want %d", stamp, err, f.stamp)
	}
}

func TestOpenRefusesAnEngineOrAManifestBehindTheBlocks(t *testing.T) {
	f := newFixture(t, 1, onMemory()) // each Open gets an empty engine
	disk := f.config.FS
	manifest := path.Join(f.config.Dir, segmentsDir, "MANIFEST")
	must(t, disk.Link(manifest, "/old"))
	f.write(1)
	f.checkpoint()
	must(t, f.store.Close())
	_, err := Open(f.config)
	if !errors.Is(err, ErrIndex) {
		t.Errorf("with an empty engine, Open returned %v", err)
	}
	must(t, disk.Rename("/old", manifest))
	_, err = Open(f.config)
	if !errors.As(err, new(*StaleError)) {
		t.Errorf("with an old manifest, Open returned %v", err)
	}
}

func TestSpillWritesNothingWhileACheckpointRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, r := recordedFixture(t, 0)
		c, err := f.store.Begin(engine.Position{Stamp: f.stamp})
		must(t, err)
		f.store.config.BufferBytes = 1
		f.put([]byte("p"), 1)
		spilled := make(chan error)
		go func() { spilled <- f.store.Spill() }()
		synctest.Wait()
		must(t, errors.Join(c.Sync(), c.Finish(), <-spilled))
		want := []string{"replace MANIFEST", "write index", "replace BLOCKS", "sync directory", "write index"}
		if !slices.Equal(r.steps, want) {
			t.Errorf("steps %q, want %q", r.steps, want)
		}
	})
}
