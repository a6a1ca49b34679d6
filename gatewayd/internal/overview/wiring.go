package overview

import (
	"fmt"
	"net"
	"slices"

	"github.com/quartet-kv/quartet/services/cluster"
	"github.com/quartet-kv/quartet/services/lib/diagnosis"
)

// addWiring reports the separate stores and lessors that do not serve the member under which they are listed.
// Members are compared by name, because the daemons of a replaced member keep its old ID for a moment.
func (all *findings) addWiring(view cluster.View, daemons []answers) {
	for i, m := range view.Members {
		if m.StoreAddress == m.ConsensusAddress { // a compact member, or one that has not started
			continue
		}
		a := daemons[i]
		others := slices.DeleteFunc(slices.Clone(view.Members), func(o cluster.Member) bool { return o.Name == m.Name || o.Log == 0 })
		spread := slices.ContainsFunc(others, func(o cluster.Member) bool { return remoteHost(o.ConsensusAddress) != remoteHost(m.ConsensusAddress) })
		report := func(detail, remedy string) { all.Add(diagnosis.Wiring.With(remedy), m.Name, detail) }
		check := func(daemon, key, flag string, address func(cluster.Member) string, responds bool, serves uint64) {
			at := address(m)
			relist := fmt.Sprintf("%s= in --member at the consensusd of %s", key, m.Name)
			served := slices.IndexFunc(others, func(o cluster.Member) bool { return o.Id == serves })
			switch {
			case at != "" && slices.ContainsFunc(others, func(o cluster.Member) bool { return address(o) == at }):
				report(fmt.Sprintf("another member also lists its %s at %s", daemon, at), "Set "+relist+" to a unique address that every host can reach.")
			case at != "" && !responds && spread && remoteHost(at) == "":
				report(fmt.Sprintf("%s does not respond at %s, which is local to one host", daemon, at), "Set "+relist+" to an address that every host can reach.")
			case served >= 0:
				report(fmt.Sprintf("the %s at %s takes %s for its member", daemon, at, others[served].Name),
					fmt.Sprintf("Restart that %s with %s %s. If the daemon belongs to %s, correct %s instead.", daemon, m.ConsensusAddress, flag, others[served].Name, relist))
			}
		}
		const safely = ", but only after you have written a key and waited 10 seconds. Correct one store at a time"
		check("stored", "store", "first in --member-consensus"+safely, cluster.Member.GetStoreAddress, a.kept != nil, a.kept.GetMemberId())
		// The call to the lessor of an unreachable leader is relayed, and may end at the next leader.
		if a.lent == nil || (a.ordered != nil && m.Reachable) {
			check("leased", "lease", "as --consensus", cluster.Member.GetLeaseAddress, a.lent != nil, a.lent.GetMemberId())
		}
		if a.ordered.GetLocalStores() > 1 {
			report("several stores take this member for theirs", "Only the stored at "+m.StoreAddress+" may have it first in --member-consensus.")
		}
		reads := a.lent.GetStoreAddress()
		if a.lent.GetMemberId() == m.Id && reads != m.StoreAddress && slices.ContainsFunc(others, func(o cluster.Member) bool { return o.StoreAddress == reads }) {
			report("leased reads the store of another member at "+reads, "Restart that leased with --store="+m.StoreAddress+".")
		}
		if a.lent.GetMemberId() == m.Id && a.lent.Duplicated {
			report("two lessors take this member for theirs, and depose each other", "Stop the second leased, or correct its --consensus.")
		}
	}
}

// remoteHost returns the host of an address, or "" if other machines cannot use it.
func remoteHost(address string) string {
	host, _, _ := net.SplitHostPort(address) // empty after an error
	if host == "localhost" || host == "unix" || net.ParseIP(host).IsLoopback() || net.ParseIP(host).IsUnspecified() {
		return ""
	}
	return host
}
