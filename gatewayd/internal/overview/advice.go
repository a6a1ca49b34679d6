package overview

import (
	"fmt"
	"slices"
	"strings"

	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/consensus"
)

// advice returns the next steps for a gateway that reaches some voters, but no quorum. Otherwise it returns "".
//
// A voter that does not respond may be serving on the other side of a partition, and a forced recovery would then split
// the cluster. So the advice names a recovery only if so many voters report an unusable log that the others are no quorum.
func advice(view cluster.View, all []answers) string {
	var voters, running, withoutLog int
	var complete []string
	for i, m := range view.Members {
		if consensus.Complete(all[i].ordered) && serves(all[i].kept) {
			complete = append(complete, oneLine(m.Name))
		}
		if m.Learner || m.PendingVoter {
			continue
		}
		voters++
		if all[i].ordered != nil {
			running++
		} else if all[i].inquiry.GetWaits() != "" {
			withoutLog++
		}
	}
	if running > voters/2 || running == 0 {
		return ""
	}
	if voters-withoutLog > voters/2 || slices.ContainsFunc(all, func(a answers) bool { return a.foreign }) {
		return fmt.Sprintf("This gateway reaches only %d of %d voters, and the others may be serving. Run quartet status with the endpoints "+
			"of all members. Start any stopped member with its data, and check the network.", running, voters)
	}
	text := fmt.Sprintf("%d of %d voters run without a usable Raft log. Check that their volumes are mounted, and restart them with their data. "+
		"To prove that this data is lost, run quartet log inspect on each of them, and quartet status with the endpoints of all members. ", withoutLog, voters)
	if len(complete) == 0 {
		return text + "No member that responds has a complete copy. If no other member returns, restore a backup or run quartet store salvage."
	}
	slices.Sort(complete)
	return text + fmt.Sprintf("Only if no endpoint has a quorum and no log returns, stop all members, copy their directories, and run quartet member recover "+
		"--force-new-cluster on the one with the newest complete data (%s). Writes that it has not received are then lost.", strings.Join(complete, " or "))
}
