package consensus

import "github.com/quartet-kv/quartet/proto/consensuspb"

// Complete reports whether a member's log and store together hold the cluster's state as of some entry, so that a
// forced recovery can continue from the member. That is not so while a new member receives its first entries or
// a state transfer.
func Complete(st *consensuspb.Status) bool {
	return st != nil && !st.StoreMissing && st.Last >= st.MembersIndex && st.First <= st.Last+1
}
