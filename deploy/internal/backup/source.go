package backup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/quartet-kv/quartet/deploy/internal/objects"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// catchUpWaitMax is how long AwaitRevision waits for a writer's next files.
const catchUpWaitMax = 15 * time.Second

// AwaitRevision returns the plan for the end of the newest chain, once that chain holds a cluster's revision.
func AwaitRevision(ctx context.Context, target objects.Store, cluster uint64, revision int64) (*Plan, error) {
	for start := time.Now(); ; {
		p, err := NewPlan(ctx, target, Point{})
		switch {
		case err != nil:
			return nil, err
		case !strings.Contains(p.chain.name, fmt.Sprintf("Z-%016x-", cluster)):
			return nil, errors.New("the backup's newest chain is of another cluster")
		case p.chain.start() <= revision && revision <= p.end:
			return p, nil
		case p.released || revision < p.chain.start() || time.Since(start) > catchUpWaitMax:
			return nil, fmt.Errorf("the backup lacks the cluster's revision %d, so the backup is stopped, late, or of another cluster", revision)
		}
		if err := clock.Sleep(ctx, maintainInterval); err != nil {
			return nil, err
		}
	}
}

// Chain returns the name of the plan's chain.
func (p *Plan) Chain() string { return p.chain.name }

// ChainNumber returns the number of the plan's chain.
func (p *Plan) ChainNumber() int { return chainNumber(p.chain.name) }

// Revisions returns the first and the last revision of the plan's chain.
func (p *Plan) Revisions() (first, last int64) { return p.chain.start(), p.end }

// Put returns the version of a key that a revision has written, or nil if the revision has no put of the key. The
// revision must follow the first revision of the plan's chain.
func (p *Plan) Put(ctx context.Context, key []byte, revision int64) (*mvccpb.KeyValue, error) {
	for file, err := range listChanges(ctx, p.target, p.chain.name, revision-1) {
		if err != nil {
			return nil, err
		}
		if file.first > revision {
			break
		}
		data, err := getBytes(ctx, p.target, file.name(), file.size)
		if err != nil {
			return nil, err
		}
		records, _, err := decodeChanges(file, data, p.Identities)
		if err != nil {
			return nil, err
		}
		for _, event := range slices.Backward(records[revision-file.first].events) {
			if event.Type == mvccpb.Event_PUT && string(event.Kv.Key) == string(key) {
				return event.Kv, nil
			}
		}
		return nil, nil
	}
	return nil, p.chain.errGap(revision, revision)
}
