package backup

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/objects"
)

// holdsAuthUntil returns the time up to which the chain's auth files add nothing to the base with the given header.
// That is not the base's own time, because an auth file that was saved during the download may be newer than the base.
func (b baseFile) holdsAuthUntil(meta dataMeta) time.Time {
	if newest, ok := parseBase(b.chain, meta.Auth, 0); ok {
		return newest.time
	}
	return b.time
}

// authFiles returns the chain's auth files, oldest first. A file that is not listed has size 0, and is included if the
// chain's head names it or if it is in named.
func (c *chain) authFiles(ctx context.Context, target objects.Store, named map[string]bool) ([]baseFile, error) {
	byName := map[string]baseFile{}
	for _, name := range slices.AppendSeq([]string{c.head.Auth}, maps.Keys(named)) {
		if f, ok := parseBase(c.name, name, 0); ok && f.kind != kindBase {
			byName[name] = f
		}
	}
	for f, err := range listAuthFiles(ctx, target, c.name) {
		if err != nil {
			return nil, err
		}
		byName[f.name()] = f
	}
	return slices.SortedFunc(maps.Values(byName), func(a, b baseFile) int { return a.time.Compare(b.time) }), nil
}
