package migrate

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/quartet-kv/quartet/consensusd"
	"github.com/quartet-kv/quartet/deploy/internal/follow"
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/stored/offline"
)

var (
	// errAborted reports that the freeze ended while the store could still follow the source.
	errAborted = errors.New("the cut-over was aborted")
	// errFinishedStale reports that the freeze ended after the store had been finished.
	errFinishedStale = errors.New("the cut-over was aborted while the store was being finished")
)

// cutOver finishes the store and creates the log, both in the work directory. The caller has seen the alarm.
func (m *migration) cutOver(ctx context.Context, alarm freezeAlarm) (Result, error) {
	state, err := m.source.state(ctx)
	if err != nil {
		return Result{}, err
	}
	m.Log.Info("the source is frozen; finishing the copy", "revision", state.revision, "leases", len(state.leases))
	keys, err := m.copyFinalState(ctx, state)
	if err != nil {
		return Result{}, err
	}
	authErr := m.settleAuth(ctx, alarm) // After an abort, the error does not count.
	if frozen, err := m.source.stillFrozen(ctx, alarm, state); err != nil {
		return Result{}, err
	} else if !frozen {
		return Result{}, errAborted
	}
	if authErr != nil {
		return Result{}, authErr
	}
	info, err := m.store.Finish(offline.FinishOptions{Shared: true, Compact: state.compactRevision})
	if err != nil {
		return Result{}, err
	}
	if info.Keys != keys || info.Leases != int64(len(state.leases)) {
		return Result{}, fmt.Errorf("%w at revision %d: the copy has %d keys and %d leases, and the source has %d and %d",
			errDiffers, state.revision, info.Keys, info.Leases, keys, len(state.leases))
	}
	seed := m.Seed
	seed.Cluster, seed.ID, seed.Term = clusterID(seed.Cluster, info), info.SeedID(), state.term
	if err := consensusd.CreateLog(m.dir.Path(install.LogDir), seed, m.Log); err != nil {
		return Result{}, err
	}
	if frozen, err := m.source.stillFrozen(ctx, alarm, state); err != nil {
		return Result{}, err
	} else if !frozen {
		return Result{}, errFinishedStale
	}
	return Result{ImportInfo: info, ClusterID: seed.Cluster}, nil
}

// copyFinalState brings the keys and leases to the state of the frozen source, and returns the source's number of keys.
func (m *migration) copyFinalState(ctx context.Context, state frozenState) (keys int64, err error) {
	if state.revision < m.store.Revision() {
		return 0, fmt.Errorf("%w: the source is at revision %d, and the copy is at %d", follow.ErrOtherHistory, state.revision, m.store.Revision())
	}
	if keys, err = m.source.countKeys(ctx); err != nil {
		return 0, err
	}
	if err := m.applyThrough(state.revision); err != nil {
		return 0, err
	}
	// A frozen source has no later revision, and cannot compact its last one away.
	if m.store.Revision() > state.revision {
		return 0, errAborted
	}
	if err := m.compareRecent(ctx); errors.Is(err, rpctypes.ErrCompacted) {
		return 0, errAborted
	} else if err != nil {
		return 0, err
	}
	return keys, m.copyLeases(ctx, state.leases)
}

// copyLeases gives the store exactly the leases with the sorted IDs.
func (m *migration) copyLeases(ctx context.Context, ids []int64) error {
	ttls, err := m.source.grantedTTLs(ctx, ids)
	if err != nil {
		return err
	}
	if slices.Contains(ttls, 0) {
		return errAborted // a frozen source cannot revoke a lease
	}
	for _, id := range m.store.Leases() {
		if _, found := slices.BinarySearch(ids, id); !found {
			m.store.Revoke(id)
		}
	}
	for i, id := range ids {
		m.store.Grant(id, ttls[i])
	}
	return nil
}

// clusterID derives the new cluster's ID from the ID of its membership and from its data.
func clusterID(membershipID uint64, info offline.ImportInfo) uint64 {
	sum := sha256.Sum256(fmt.Appendf(nil, "%x %d %s", membershipID, info.Revision, info.Digest))
	return max(binary.BigEndian.Uint64(sum[:]), 1)
}
