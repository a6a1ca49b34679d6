package backup

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
)

const (
	restoresDir = "restores/"
	// BumpStep is the unit of a default bump. Members that see slightly different ends of a chain get the same multiple.
	BumpStep = 1_000_000_000
	// unseenRevisionsMax is how many revisions a history may have served beyond those that the target knows of.
	unseenRevisionsMax = BumpStep / 2
)

// Bump is the amount that a restore adds to the restored revision.
type Bump struct {
	Amount int64
	// Highest is the highest revision of all chains and earlier restores.
	Highest int64
	// Shared is set if the last restore was of the same state for another member, and Amount is that restore's.
	Shared bool
	// Repeated is set if the last restore was of the same state, for this member and for others.
	Repeated bool
}

// restoreID returns the parts of a record's name that identify the restored state and the member.
func restoreID(r Restored, member string) (stateID, memberID string) {
	state, name := sha256.Sum256(fmt.Append(nil, r.Chain, r.Revision, member == "")), sha256.Sum256([]byte(member))
	return fmt.Sprintf("%x", state[:8]), fmt.Sprintf("%x", name[:8])
}

// ChooseBump returns a bump that lifts r above all chains and earlier restores. Members that are restored separately need
// one bump. So if the last restore was of the same state and has begun no chain, a further member shares its bump, and
// a member that it has covered is reported. member is empty if one command restores the whole cluster.
//
// After an error, the bump covers the chains and the restores that could be listed.
func (p *Plan) ChooseBump(ctx context.Context, r Restored, member string) (b Bump, err error) {
	stateID, memberID := restoreID(r, member)
	b.Highest = p.highest
	members := map[int64][]string{} // by the revision at which they start
	for object, listErr := range p.target.List(ctx, restoresDir, "") {
		if listErr != nil {
			b.Shared, err = false, listErr
			break
		}
		parts := strings.Split(strings.TrimPrefix(object.Name, restoresDir), "-")
		revision := parseRevision(parts[0])
		if len(parts) != 3 || revision < b.Highest {
			continue
		}
		b.Shared = (b.Shared || revision > b.Highest) && parts[1] == stateID
		b.Highest = revision
		members[revision] = append(members[revision], parts[2])
	}
	// A bump that a user gave may be too small.
	b.Shared = b.Shared && b.Highest >= p.highest+unseenRevisionsMax
	b.Repeated = b.Shared && slices.Contains(members[b.Highest], memberID) && len(members[b.Highest]) > 1
	b.Shared = b.Shared && !slices.Contains(members[b.Highest], memberID)
	b.Amount = BumpAbove(r.Revision, b.Highest)
	if b.Shared {
		b.Amount = b.Highest - r.Revision
	}
	return b, err
}

// BumpAbove returns the least bump in whole steps that lifts a revision safely above highest. It is at least one step.
func BumpAbove(revision, highest int64) int64 {
	return ((max(highest-revision, 0)+unseenRevisionsMax)/BumpStep + 1) * BumpStep
}

// Exceed makes ChooseBump exceed a revision that was served, but that the backup may not know.
func (p *Plan) Exceed(revision int64) { p.highest = max(p.highest, revision) }

// RecordBump tells later restores at which revision a member starts. The record's name holds all information.
func (p *Plan) RecordBump(ctx context.Context, r Restored, member string, amount int64) error {
	stateID, memberID := restoreID(r, member)
	name := fmt.Sprintf("%s%019d-%s-%s", restoresDir, r.Revision+amount, stateID, memberID)
	return putBytes(ctx, p.target, name, nil)
}
