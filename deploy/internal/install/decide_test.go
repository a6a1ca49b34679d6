package install

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/fstest"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/etcddir"
	"github.com/quartet-kv/quartet/proto/importpb"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

func TestDecide(t *testing.T) {
	var (
		files    = etcddir.Fingerprint{Transaction: 7, Modified: 1}
		ranAgain = etcddir.Fingerprint{Transaction: 8, Modified: 1}
		touched  = etcddir.Fingerprint{Transaction: 7, Modified: 2}
		pending  = Record{Record: &importpb.Record{Transaction: 7, Modified: 1, Ballot: &importpb.Ballot{}}}
		done     = Record{Record: &importpb.Record{Transaction: 7, Modified: 1, Ballot: &importpb.Ballot{Result: &importpb.Result{}}}}
		copied   = Record{Record: done.Record, copied: true}
		noEtcd   = Record{Record: &importpb.Record{}}
		problem  = errors.New("the problem")
		heal     = Config{SelfHeal: true}
	)
	for name, c := range map[string]struct {
		state   State
		config  Config
		want    Action
		refusal string
	}{
		"empty":                      {want: Open},
		"own data":                   {state: State{Used: true, Log: true, Record: noEtcd}, want: Open},
		"unknown files":              {state: State{Foreign: problem}, refusal: "the problem"},
		"log disk missing":           {state: State{Used: true, Log: true, LogDisk: problem}, config: heal, refusal: "the problem"},
		"log disk restored":          {state: State{Used: true, LogDisk: problem, WAL: true, Etcd: touched, Restored: true, Record: done}, want: Import},
		"unfinished command":         {state: State{Unfinished: problem}, config: heal, refusal: "the problem"},
		"staged":                     {state: State{Staged: true}, refusal: "start with --restore-from"},
		"staged, with a backup":      {state: State{Staged: true}, config: Config{Backup: true}, want: Open},
		"staged, beside a log":       {state: State{Staged: true, Used: true, Log: true}, want: Open},
		"staged, beside a WAL":       {state: State{Staged: true, WAL: true, Etcd: files}, want: Import},
		"sealed":                     {state: State{Sealed: true, SealedData: true, Used: true}, want: Finish},
		"sealed and moved":           {state: State{Sealed: true, Used: true, Log: true}, want: Finish},
		"sealed, beside a log":       {state: State{Sealed: true, SealedData: true, Used: true, Log: true}, refusal: "move restore.ready away"},
		"etcd":                       {state: State{WAL: true, Etcd: files, Foreign: problem}, config: heal, want: Import},
		"etcd after a wipe":          {state: State{WAL: true, Etcd: files, Record: noEtcd}, config: heal, want: Import},
		"etcd runs":                  {state: State{Used: true, EtcdErr: etcddir.ErrInUse}, refusal: "still runs"},
		"import begun":               {state: State{Used: true, Log: true, WAL: true, Etcd: files, Record: pending}, config: heal, want: Import},
		"import begun, WAL gone":     {state: State{Used: true, Etcd: files, Record: pending}, refusal: "put etcd's files back"},
		"imported":                   {state: State{Used: true, WAL: true, Etcd: files, Record: done}, want: Open},
		"imported, etcd gone":        {state: State{Used: true, Record: done}, want: Open},
		"imported, etcd corrupt":     {state: State{Used: true, WAL: true, Etcd: ranAgain, EtcdErr: problem, Record: done}, want: Open},
		"imported, etcd ran":         {state: State{Used: true, WAL: true, Etcd: ranAgain, Record: done}, refusal: "since Quartet last ran"},
		"imported, etcd restored":    {state: State{Used: true, WAL: true, Etcd: touched, Restored: true, Record: done}, want: Import},
		"0.1.0 beside etcd":          {state: State{Used: true, WAL: true, Etcd: files}, want: Open},
		"wiped":                      {state: State{WAL: true, Etcd: files, Record: done}, want: Import},
		"wiped, healing":             {state: State{WAL: true, Etcd: files, Record: done}, config: heal, want: Open},
		"wiped copy, healing":        {state: State{WAL: true, Etcd: touched, Record: copied}, config: heal, want: Open},
		"wiped, etcd corrupt":        {state: State{WAL: true, EtcdErr: problem, Record: done}, config: heal, want: Open},
		"wiped, etcd restored":       {state: State{WAL: true, Etcd: touched, Record: done}, config: heal, want: Import},
		"wiped, files moved":         {state: State{Original: "moved", Foreign: problem, Record: done}, refusal: "without the writes since"},
		"wiped, moved, healing":      {state: State{Original: "moved", Foreign: problem, Record: done}, config: heal, want: Open},
		"moved, failed restore":      {state: State{Original: "moved", Foreign: problem, Etcd: touched}, config: heal, refusal: "the problem"},
		"only a placeholder":         {state: State{Missing: true}, refusal: "is not a backup"},
		"placeholder, joining":       {state: State{Missing: true}, config: Config{Joins: true}, want: Open},
		"placeholder, healing":       {state: State{Missing: true}, config: heal, want: Open},
		"placeholder, empty store":   {state: State{Missing: true, Used: true}, refusal: "is not a backup"},
		"placeholder, then etcd":     {state: State{Missing: true, WAL: true, Etcd: files}, want: Import},
		"placeholder put back":       {state: State{Used: true, PutBack: true, Record: done}, config: heal, refusal: "restores nothing"},
		"etcd's files put back":      {state: State{Used: true, PutBack: true, WAL: true, Etcd: files, Record: done}, refusal: "since Quartet last ran"},
		"restore over a placeholder": {state: State{Used: true, PutBack: true, WAL: true, Etcd: touched, Restored: true, Record: done}, want: Import},
		"corrupt record":             {state: State{Used: true, RecordErr: problem}, refusal: "the problem"},
		"corrupt record, and heal":   {state: State{WAL: true, Etcd: files, RecordErr: problem}, config: heal, want: Open},
	} {
		got, err := Decide(c.state, c.config)
		if got != c.want || (err == nil) != (c.refusal == "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%s: got %q, %v; want %q, %q", name, got, err, c.want, c.refusal)
		}
	}
}

func TestDecideWithUnreadableFiles(t *testing.T) {
	type files = etcddir.Fingerprint
	const at = int64(5500 * time.Millisecond)
	var (
		done     = &importpb.Ballot{Result: &importpb.Result{}}
		imported = Record{Record: &importpb.Record{Transaction: 7, DatabaseModified: at, WalModified: at, DirModified: at, Ballot: done}}
		pending  = Record{Record: &importpb.Record{Transaction: 7, DirModified: at, Ballot: &importpb.Ballot{}}}
		of040    = Record{Record: &importpb.Record{Transaction: 7, Ballot: done}, changed: at}
		noEtcd   = Record{Record: &importpb.Record{}, changed: at}
		same     = files{DirModified: at}
	)
	for name, c := range map[string]struct {
		state        State
		heal, starts bool
	}{
		"imported":              {state: State{Used: true, Record: imported, Etcd: same}, starts: true},
		"copied by tar":         {state: State{Used: true, Record: imported, Etcd: files{DirModified: int64(5 * time.Second)}}, starts: true},
		"later directory":       {state: State{Used: true, Record: imported, Etcd: files{DirModified: at + 1}}},
		"earlier directory":     {state: State{Used: true, Record: imported, Etcd: files{DirModified: at - 1}}},
		"other database":        {state: State{Used: true, Record: imported, Etcd: files{DirModified: at, DatabaseModified: at + 1}}},
		"other WAL":             {state: State{Used: true, Record: imported, Etcd: files{DirModified: at, WALModified: at + 1}}},
		"no visible time":       {state: State{Used: true, Record: imported}},
		"import begun":          {state: State{Used: true, WAL: true, Record: pending, Etcd: same}},
		"imported by 0.4.0":     {state: State{Used: true, Record: of040, Etcd: files{DirModified: at - 1}}, starts: true},
		"restored after 0.4.0":  {state: State{Used: true, Record: of040, Etcd: files{DirModified: at + 1}}},
		"never imported":        {state: State{Used: true, Record: noEtcd, Etcd: files{DirModified: at - 1}}},
		"0.1.0 beside etcd":     {state: State{Used: true, Etcd: same}, starts: true},
		"new member":            {state: State{WAL: true, Etcd: same}, heal: true},
		"wiped":                 {state: State{WAL: true, Record: imported, Etcd: same}},
		"wiped, healing":        {state: State{WAL: true, Record: imported, Etcd: same}, heal: true, starts: true},
		"wiped, healing no WAL": {state: State{Record: imported, Etcd: same}, heal: true},
	} {
		for _, c.state.EtcdErr = range []error{syscall.EACCES, syscall.EIO} {
			got, err := Decide(c.state, Config{SelfHeal: c.heal})
			if c.starts && got != Open || !c.starts && !errors.Is(err, c.state.EtcdErr) {
				t.Errorf("%s, %v: got %q, %v", name, c.state.EtcdErr, got, err)
			}
		}
	}
}

// Releases 0.1.0 and 0.2.0 restored in place, so their half-finished restore looks like a member that has lost its log.
func TestCommandsRefuseWhatMayBeTheOnlyCopy(t *testing.T) {
	for name, files := range map[string]fstest.MapFS{
		"a restore of 0.1.0 or 0.2.0": {"store/data": {}},
		"data that was moved aside":   {restoreAside + "1/store/data": {}},
		"another command":             {"migrate.unfinished/store/data": {}},
		"files beside the same one":   {"restore.unfinished/store/data": {}, "member/wal/0.wal": {}},
	} {
		dir := t.TempDir()
		must(t, os.CopyFS(dir, files))
		if _, err := Stage(filesys.OS(), dir, Restore); !errors.Is(err, ErrNotEmpty) {
			t.Errorf("%s: Stage returned %v", name, err)
		}
		for path := range files {
			if missing(filepath.Join(dir, path)) {
				t.Errorf("%s: %s is gone", name, path)
			}
		}
	}
}

func TestImportNoticesAnotherProcess(t *testing.T) {
	plan := Plan{Config: Config{FS: filesys.OS(), Etcd: etcddir.Config{DataDir: t.TempDir()}}}
	w, err := plan.StageImport()
	must(t, err)
	if _, err := plan.StageImport(); err == nil {
		t.Error("two imports run at once")
	}
	must(t, errors.Join(plan.SaveBallot(w, &importpb.Ballot{Result: &importpb.Result{}}, nil), w.Close()))
	if _, err := plan.StageImport(); err == nil {
		t.Error("an outdated plan was followed")
	}
}

func TestRestoreWithoutASnapshotFileIsRecognized(t *testing.T) {
	type files = etcddir.Fingerprint
	record := Record{Record: &importpb.Record{Transaction: 7, DatabaseModified: 1, WalModified: 1, DirModified: 1}}
	for name, c := range map[string]struct {
		now  files
		want bool
	}{
		"unchanged":                {now: record.files()},
		"the same snapshot":        {files{Transaction: 7, DatabaseModified: 2, WALModified: 2, DirModified: 2}, true},
		"copied over the files":    {files{Transaction: 7, DatabaseModified: 2, WALModified: 2, DirModified: 1}, true},
		"another snapshot":         {files{Transaction: 9, DatabaseModified: 2, WALModified: 2, DirModified: 2}, true},
		"an older restore tool":    {files{Transaction: 7, Modified: 2, DatabaseModified: 2, WALModified: 2, DirModified: 2}, true},
		"etcd ran":                 {now: files{Transaction: 8, DatabaseModified: 2, WALModified: 2, DirModified: 1}},
		"the WAL was copied":       {now: files{Transaction: 7, DatabaseModified: 1, WALModified: 2, DirModified: 2}},
		"the database was touched": {now: files{Transaction: 7, DatabaseModified: 2, WALModified: 1, DirModified: 2}},
	} {
		if record.rewritten(c.now) != c.want {
			t.Errorf("%s: want %t", name, c.want)
		}
	}
	ofRelease := Record{Record: &importpb.Record{Transaction: 7}}
	if ofRelease.rewritten(record.files()) {
		t.Error("an upgrade from a record without these times looks like a restore")
	}
}
