package datadir

import (
	"log/slog"
	"testing"

	"github.com/quartet-kv/quartet/services/lib/filesys"
	"github.com/quartet-kv/quartet/services/lib/filesys/filesystest"
)

func recordedDir(t *testing.T) (*Dir, *filesystest.Recorder) {
	r := &filesystest.Recorder{FS: filesys.OS(), Root: t.TempDir()}
	return &Dir{
		DataDir: r.Root, Engine: EngineBadger, FS: r, SmallProfile: true, BufferBytes: 1 << 20, Log: slog.New(slog.DiscardHandler),
		FreeSpace: func(string) (int64, error) { return 1 << 40, nil },
	}, r
}

func TestFencesAndRenamesSurviveAPowerCut(t *testing.T) {
	d, r := recordedDir(t)
	r.Expect(t, d.Fence(FenceNote{Reason: "a test"}), `rename to badger.fenced, sync \.$`)
	r.Expect(t, d.Unfence(), `sync \.$`)
	r.Expect(t, r.MkdirAll(d.path(fillingSuffix), filesys.DirMode))
	r.Expect(t, d.rename(fillingSuffix, ""), `rename to badger, sync \.$`)
}

func TestSwapSyncsTheNewIndexAndThenItsCommit(t *testing.T) {
	d, r := recordedDir(t)
	proceed := func(string, int64, int64) error { return nil }
	rows, err := d.Open(proceed)
	if err != nil {
		t.Fatal(err)
	}
	r.Expect(t, rows.Close())
	target := *d
	target.Engine = EnginePebble
	r.Expect(t, d.Swap(&target, proceed), `sync badger/to-pebble, sync badger, (remove \S+, )*rename to pebble, sync \.,`)
}
