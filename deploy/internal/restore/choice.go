package restore

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quartet-kv/quartet/deploy/internal/backup"
)

// countedBaseBytesMax is the size of the largest base whose chain is loaded only to count its keys.
const countedBaseBytesMax = 256 << 20

// Check returns the error with which a restore would refuse the plan. Without a tempDir, it does not load the data.
func (o Backup) Check(ctx context.Context, plan *backup.Plan, tempDir string) error {
	if tempDir == "" {
		return o.checkChoice(ctx, plan, "")
	}
	_, _, err := o.writeStore(ctx, plan, "", tempDir)
	return err
}

// checkChoice returns an error that describes the candidates, if the plan's chain may not be the one that the user wants.
func (o Options) checkChoice(ctx context.Context, plan *backup.Plan, tempDir string) error {
	if len(plan.Candidates) == 0 {
		return nil
	}
	var list strings.Builder
	for _, candidate := range plan.Candidates {
		candidate.Identities = plan.Identities
		keys, err := o.countKeys(ctx, candidate, tempDir)
		if err != nil {
			fmt.Fprintf(&list, "\n  %s, keys: not counted (%v)", candidate, err)
		} else {
			fmt.Fprintf(&list, "\n  %s, keys: %d", candidate, keys)
		}
	}
	return fmt.Errorf("the newest chain does not continue an older one, so an empty or outdated cluster may have replaced the one with your data; "+
		`select a chain with "quartet backup restore --chain NUMBER":%s`, &list)
}

// countKeys returns the number of keys that a plan restores. The caller owns tempDir, and removes it.
func (o Options) countKeys(ctx context.Context, plan *backup.Plan, tempDir string) (keys int64, err error) {
	if tempDir == "" || plan.BaseBytes() > countedBaseBytesMax {
		return 0, fmt.Errorf("counting needs a trial restore, and a base of at most %d MiB", countedBaseBytesMax>>20)
	}
	dir := filepath.Join(tempDir, "count")
	defer os.RemoveAll(dir)
	store, _, err := o.Load(ctx, plan, dir, tempDir)
	if err != nil {
		return 0, err
	}
	err = store.Each(func(*mvccpb.KeyValue) error {
		keys++
		return nil
	})
	return keys, errors.Join(err, store.Close())
}
