package backup

import (
	"context"
	"maps"
	"slices"

	"github.com/quartet-kv/quartet/deploy/internal/objects"
)

// withHeader returns b with the authTime that its header gives.
func (b baseFile) withHeader(meta dataMeta) baseFile {
	b.authTime = b.time // right for an auth file, and for a base that no auth file can overlap
	if newest, ok := parseBase(b.chain, meta.Auth, 0); ok && b.kind == kindBase {
		b.authTime = newest.time
	}
	return b
}

// covers reports whether the users and roles of b are known to be at least as new as those of f.
func (b baseFile) covers(f baseFile) bool { return b.auth == f.auth || !f.time.After(b.authTime) }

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
