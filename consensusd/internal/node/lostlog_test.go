package node_test

import (
	"errors"
	"testing"

	"github.com/quartet-kv/quartet/consensusd/internal/memlog"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// A member that returns without its log may hear the leader before any peer has refused
// it. Raft would panic: it is told of entries that it has acknowledged and does not have.
func TestMemberFindsThatItsLogIsLost(t *testing.T) {
	w := newWorld(t, 1, 3)
	w.listed()
	lead := w.waitLeader()
	w.fillLog(20)
	lost := w.machines[lead.id%3]
	lost.crash()
	lost.log, lost.disk = worldLog{memlog.New(), w}, lost.disk+100
	lost.start(firstMembers(3))
	w.until("it ends", 2*electionTicks, func() bool { return errors.Is(lost.node.Ended(), errs.ErrLogLost) })
}
