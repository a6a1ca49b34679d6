package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
)

// repairTimeout limits one repair.
const repairTimeout = 2 * time.Minute

func runRepairScenario(ctx context.Context, t *trial) []float64 {
	var took time.Duration
	if loadPods(ctx, t, podKeys, podValueBytes); t.err == nil {
		took, t.err = timeRepair(ctx, t.cluster)
	}
	return []float64{took.Seconds()}
}

// timeRepair wipes the leader, which is the slowest case because it needs an election. It returns the time
// from that member's restart until it votes under a new ID.
func timeRepair(ctx context.Context, cluster *harness.Cluster) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, repairTimeout)
	defer cancel()
	leader, _, err := cluster.Leader(ctx)
	if err != nil {
		return 0, err
	}
	member := fmt.Sprintf("m%d", leader)
	old, err := cluster.WaitVoter(ctx, member, 0)
	if err := errors.Join(err, cluster.Wipe(ctx, member)); err != nil {
		return 0, err
	}
	began := time.Now()
	if err := cluster.RestartMember(member); err != nil {
		return 0, err
	}
	_, err = cluster.WaitVoter(ctx, member, old)
	return time.Since(began), err
}
