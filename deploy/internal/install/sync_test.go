package install

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/services/lib/filesys/filesystest"
)

func recordedDisks(t *testing.T, files map[string]string) (*filesystest.Recorder, Config) {
	root, c := logDisks(t, files)
	r := &filesystest.Recorder{FS: c.FS, Root: root}
	c.FS = r
	return r, c
}

func TestRestoreSyncsEachStep(t *testing.T) {
	r, c := recordedDisks(t, nil)
	w, err := Stage(r, c.Etcd.DataDir, Restore)
	r.Expect(t, err, `^sync data\.\S+, rename to data, sync \.$`)
	defer w.Close()
	for _, name := range installed {
		must(t, r.MkdirAll(w.Path(name), filesys.DirMode))
	}
	r.Expect(t, w.Commit(),
		`^rename to data/store, sync data, sync \S+, rename to data/consensus, sync data,`,
		`sync data/`+datadir.PlaceholderTemp+`, rename to data/member, sync data,`,
		`remove `+Restore.In("data")+`, sync data$`)
}

func TestBackgroundRestoreSyncsEachStep(t *testing.T) {
	r, c := recordedDisks(t, map[string]string{"data/" + segment: "old"})
	w, err := Stage(r, c.Etcd.DataDir, Background)
	r.Expect(t, err, `^sync data$`)
	must(t, w.Close())
	r.Expect(t, Seal(r, c.Etcd.DataDir), `^sync data/restore.tmp, rename to data/restore.ready, sync data$`)
	// The work directory is empty, as after a kill between the last rename and its sync.
	w.kind = sealed
	r.Expect(t, w.Commit(), `^sync data, remove data/restore.ready, sync data$`)
}

func TestRestoreIntoADaemonsDirectorySyncsEachStep(t *testing.T) {
	r, _ := recordedDisks(t, map[string]string{"log/BEGUN": "old"})
	work := Restore.In("log")
	aside := `log/` + restoreAside + `[\w-]+`
	r.Expect(t, restoreLog(r, Target{filepath.Join(r.Root, "log"), LogDir}),
		`rename to `+work+`, sync log, sync log, rename to `+aside+`/BEGUN, sync `+aside+`, sync log,`,
		`rename to log/EPOCH, sync log,`, `rename to log/SEED, sync log,`, `remove `+work+`, sync log$`)
}

func TestCopyOfTheLogIsDurableBeforeTheOriginalIsRemoved(t *testing.T) {
	r, c := recordedDisks(t, map[string]string{"data/" + segment: "own", "data/consensus/BEGUN": "new"})
	r.Expect(t, start(c),
		`sync wal/\S+\.seg, .*sync wal/\S+/consensus, rename to wal/consensus, sync wal, .*rename to data/`+copiedLog+`, sync data,`,
		`rename to data/consensus, sync data, .*remove data/`+copiedLog)
	must(t, os.Remove(ownerFile(c.path(LogDir))))
	r.Expect(t, c.recordOwner(c.path(LogDir), c.logTarget(), slog.New(slog.DiscardHandler)), `^sync wal, .*rename to data/`+logOwner)
}
