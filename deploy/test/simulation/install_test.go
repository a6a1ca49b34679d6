package simulation

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/fstest"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/membership"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/schema"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/server/v3/storage/wal/walpb"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/quartet-kv/quartet/deploy/internal/etcddir"
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/proto/importpb"
	"github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/services/lib/durable"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// One file stands for a store, and one for a log. A file with the content old may be the only copy.
const storeFile, logFile, old, fresh = "store/data", "consensus/BEGUN", "old", "new"

// installation is a data directory, and what its operator does with it.
type installation struct {
	kind  install.Kind // empty for an import
	files map[string]string
	// noStore makes an import lose the election.
	noStore bool
}

func installations() map[string]installation {
	const pending = `{"ballot": {"memberId": "1"}}`
	type files = map[string]string
	return map[string]installation{
		"restore into a new directory":  {kind: install.Restore},
		"migration into a mount point":  {kind: install.Migration, files: files{"lost+found/1": old}},
		"background restore":            {kind: install.Background, files: files{"store/kept": old, "consensus/kept": old}},
		"import":                        {files: files{"consensus/kept": old}},
		"import over own data":          {files: files{storeFile: old, logFile: old, "etcd-import.json": "{}"}},
		"import from a peer":            {files: files{storeFile: old, logFile: old, "etcd-import.json": "{}"}, noStore: true},
		"0.2.0 left a migration":        {kind: install.Migration, files: files{storeFile: old, "migrate.unfinished/" + logFile: "partial"}},
		"0.2.0 or 0.3.0 left an import": {files: files{storeFile: old, "etcd-import.json": pending, "etcd-import.lock": "", "etcd-import.tmp/db": "partial"}},
		"0.3.0 left a restore": {kind: install.Restore, files: files{
			storeFile: old, logFile: old, "restore.unfinished/db": "partial", "restore.replaced-20260101-000000.000-store/data": old,
		}},
		"0.3.0 left a download": {kind: install.Background, files: files{"restore.tmp/" + storeFile: "partial"}},
		"0.3.0 left a committed restore": {kind: install.Background, files: files{
			storeFile: fresh, "consensus/kept": old, "restore.ready/" + logFile: fresh, "restore.replaced-20260101-000000.000-store/kept": old,
		}},
	}
}

func TestInstallationSurvivesACrashAtEveryStep(t *testing.T) { crashInstallations(t, false) }

func TestInstallationSurvivesEveryPairOfCrashes(t *testing.T) {
	tier.Release.Require(t)
	crashInstallations(t, true)
}

// crashInstallations strikes every file operation with a random fault, and a random operation of the recovery with
// another. With allPairs, it uses every first fault, and strikes every operation of the recovery from a power cut.
func crashInstallations(t *testing.T, allPairs bool) {
	const operationsMax = 30
	faults := []string{"kill", "power cut", "I/O error"}
	for name, in := range installations() {
		t.Run(name, func(t *testing.T) {
			before := in.newVolume(t.TempDir())
			for _, first := range faults {
				for i, struck := 0, true; struck; i++ {
					if !allPairs {
						first = faults[rand.IntN(len(faults))]
					}
					crashed := before.clone()
					struck = in.attempt(t, crashed, first, i, "")
					for j, again := 0, true; again; j++ {
						v, second := crashed.clone(), faults[rand.IntN(len(faults))]
						every := allPairs && first == "power cut"
						if !every {
							j = rand.IntN(operationsMax)
						}
						history := fmt.Sprintf("%s at %d, ", first, i)
						again = in.attempt(t, v, second, j, history) && every
						in.attempt(t, v, "no fault", -1, fmt.Sprintf("%s%s at %d, ", history, second, j))
						v.discard()
					}
					crashed.discard()
				}
				if !allPairs {
					return
				}
			}
		})
	}
}

func (in installation) config(v *volume, disk filesys.FS) install.Config {
	dir := filepath.Join(v.data(), "m1")
	return install.Config{
		FS: disk, Etcd: etcddir.Config{DataDir: dir, WALDir: filepath.Join(dir, "member", "wal")}, Backup: in.kind == install.Background,
		Layout: datadir.Layout{Scratch: install.Scratch(), Subdirs: map[string]datadir.Layout{
			"store": {State: []string{"data"}, Scratch: []string{"kept"}}, "consensus": {State: []string{"BEGUN"}, Scratch: []string{"kept"}},
		}},
	}
}

func (in installation) newVolume(parent string) *volume {
	v := newVolume(parent)
	c := in.config(v, nil)
	for path, content := range in.files {
		check(os.CopyFS(c.Etcd.DataDir, fstest.MapFS{path: {Data: []byte(content)}}))
	}
	if in.kind == "" {
		writeRestoredEtcd(c.Etcd)
	}
	return v
}

// writeRestoredEtcd writes the files of an etcd member as a restore leaves them.
func writeRestoredEtcd(c etcddir.Config) {
	log, db := zap.NewNop(), filepath.Join(c.MemberDir(), "snap", "db")
	check(os.MkdirAll(filepath.Dir(db), 0o700))
	be := backend.NewDefaultBackend(log, db)
	members := schema.NewMembershipBackend(log, be)
	members.MustCreateBackendBuckets()
	members.MustSaveMemberToBackend(&membership.Member{ID: 1, RaftAttributes: membership.RaftAttributes{PeerURLs: []string{"http://m1:2380"}}})
	schema.CreateMetaBucket(be.BatchTx())
	schema.UnsafeUpdateConsistentIndex(be.BatchTx(), 1, 1)
	check(be.Close())
	one := new(uint64(1))
	wal.SegmentSizeBytes = 4 * kib
	w := must(wal.Create(log, c.WALDir, must(proto.Marshal(&etcdserverpb.Metadata{NodeID: one, ClusterID: one}))))
	check(w.Save(&raftpb.HardState{Term: one, Commit: one}, []*raftpb.Entry{{Term: one, Index: one}}))
	check(errors.Join(w.SaveSnapshot(&walpb.Snapshot{Term: one, Index: one, ConfState: &raftpb.ConfState{Voters: []uint64{1}}}), w.Close()))
}

// attempt runs the installation with a fault at its nth file operation, and checks what a member then finds. It reports
// whether the fault has struck.
func (in installation) attempt(t *testing.T, v *volume, fault string, n int, history string) (struck bool) {
	operations := 0
	c := in.config(v, &disk{FS: filesys.OS(), volume: v, open: map[*file]struct{}{}, admit: func(access, string) error {
		hit := operations == n || struck && fault != "I/O error" // a dead process changes nothing more
		if operations++; hit {
			struck = true
			return syscall.EIO
		}
		return nil
	}})
	wrote, err := in.run(c)
	if fault == "power cut" {
		v.cutPower()
	}
	history += fmt.Sprintf("%s at %d (%v)", fault, n, err)
	if err != nil && !struck {
		t.Fatalf("%s: the installation has failed without a fault", history)
	}
	found, kept := map[string]string{}, 0
	walk(c.Etcd.DataDir, func(path string, entry fs.DirEntry) error {
		if !entry.IsDir() && !strings.HasPrefix(path, "/member/") {
			if found[path[1:]] = string(must(os.ReadFile(c.Etcd.DataDir + path))); found[path[1:]] == old {
				kept++
			}
		}
		return nil
	})
	for content := range maps.Values(in.files) {
		if content == old {
			kept--
		}
	}
	plan, refusal := install.NewPlan(c)
	isOld := found[storeFile] == in.files[storeFile] && found[logFile] == in.files[logFile]
	isNew := found[logFile] == fresh && (found[storeFile] == fresh && !in.noStore || found[storeFile] == "" && in.noStore)
	switch {
	case kept != 0:
		t.Fatalf("%s: previous data is gone: %q", history, found)
	case err == nil && wrote && (plan.Action != install.Open || !isNew):
		t.Fatalf("%s: a finished installation gives the action %q, %v, and %q", history, plan.Action, refusal, found)
	case n < 0 && (plan.Action != install.Open || !isNew):
		t.Fatalf("%s: the recovery gives the action %q, %v, and %q", history, plan.Action, refusal, found)
	case plan.Action == install.Open && !isNew && (!isOld || wrote && in.kind != install.Background):
		t.Fatalf("%s: a member would start on %q", history, found)
	}
	return struck
}

// run starts a member, and installs the data unless the member has it. It reports whether it has begun to write the data.
func (in installation) run(c install.Config) (wrote bool, err error) {
	var w *install.Work
	plan, err := install.Prepare(c)
	switch {
	case err != nil && !strings.Contains(err.Error(), "run it again"), plan.Action == install.Open && plan.State.Log:
		return false, err
	case plan.Action == install.Import:
		w, err = plan.StageImport()
	default:
		w, err = install.Stage(c.FS, c.Etcd.DataDir, in.kind)
	}
	if err != nil {
		return false, err
	}
	defer w.Close()
	write := func(name string) func() error {
		return func() error {
			dir := filepath.Dir(w.Path(name))
			return errors.Join(c.FS.MkdirAll(dir, filesys.DirMode), filesys.WriteFile(c.FS, w.Path(name), os.O_SYNC, []byte(fresh)), durable.SyncDirIn(c.FS, dir))
		}
	}
	save := func(result *importpb.Result) func() error {
		return func() error {
			return plan.SaveBallot(w, &importpb.Ballot{Result: result}, slog.New(slog.DiscardHandler))
		}
	}
	steps := []func() error{write(storeFile), write(logFile), w.Commit}
	switch {
	case in.kind == install.Background:
		steps = append(steps[:2], func() error { return install.Seal(c.FS, c.Etcd.DataDir) }, func() error { _, err := install.Prepare(c); return err })
	case in.noStore:
		steps = []func() error{save(nil), write(logFile), save(&importpb.Result{})}
	case in.kind == "":
		steps = []func() error{write(storeFile), save(nil), write(logFile), save(&importpb.Result{})}
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return true, err
		}
	}
	return true, nil
}
