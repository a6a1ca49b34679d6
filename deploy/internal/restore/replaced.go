package restore

import (
	"log/slog"
	"slices"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/backup"
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/stored/offline"
)

// replacedRevision returns the highest revision that the stores among the targets have served, or 0 if no store is
// readable. It must be called before the targets are staged, because staging locks them.
//
// A restored store that has never read its log has served nothing, but stands for the data that it has replaced. So a
// repeated restore chooses the same bump again, and still matches the other members.
func (o Options) replacedRevision(targets []install.Target) (highest int64) {
	if !o.Replace {
		return 0
	}
	for _, t := range targets {
		if t.Part != install.StoreDir {
			continue
		}
		revision, err := offline.Revision(t.Dir, slog.New(slog.DiscardHandler))
		if err == nil { // a corrupt store is a common reason for a restore
			highest = max(highest, revision)
		}
	}
	if highest > backup.BumpStep && !slices.ContainsFunc(targets, mayHaveServed) {
		return highest - backup.BumpStep
	}
	return highest
}

// mayHaveServed reports whether a target is a log's directory, other than that of a restore which has never started.
func mayHaveServed(t install.Target) bool {
	if t.Part != install.LogDir {
		return false
	}
	used, _ := consensusd.DirLayout().Used(t.Dir) // a lost log proves nothing
	return !used || !consensusd.Unread(t.Dir)
}
