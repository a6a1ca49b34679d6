package overview

import "github.com/quartet-kv/quartet/proto/gatewaypb"

// ExpectsAuth is a key in the client settings of a member. Its value names the variable that gives the member a
// password for root.
const ExpectsAuth = "expects-auth"

// warnOfOpenCluster adds a warning to each member that expects auth. all has the responses of these members.
func warnOfOpenCluster(members []*gatewaypb.Member, all []answers) {
	for i, m := range members {
		variable := all[i].ordered.GetClientSettings()[ExpectsAuth]
		if variable != "" {
			addWarning(m, "has "+oneLine(variable)+", but auth is not enabled and every client has full access; "+
				"enable auth with etcdctl, or remove the variable")
		}
	}
}
