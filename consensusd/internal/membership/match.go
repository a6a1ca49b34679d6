package membership

import (
	"slices"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/version"
)

// Match finds the rows that have the name or a peer URL of self, which is a member without a log. vacant is a
// row with the same peer URLs that has never started or voted, or nil. old holds the other rows.
func (l List) Match(self *consensuspb.Member) (vacant *consensuspb.Member, old List) {
	for _, m := range l {
		switch {
		case vacant == nil && m.Learner && m.Log == 0 && SameURLs(m, self):
			vacant = m
		case m.Name != "" && m.Name == self.Name,
			slices.ContainsFunc(m.PeerUrls, func(u string) bool { return slices.Contains(self.PeerUrls, u) }):
			old = append(old, m)
		}
	}
	return vacant, old
}

// SameURLs reports whether two rows have the same peer URLs, in any order.
func SameURLs(a, b *consensuspb.Member) bool {
	return slices.Equal(slices.Sorted(slices.Values(a.PeerUrls)), slices.Sorted(slices.Values(b.PeerUrls)))
}

// SupportsSelfHeal reports whether every member that has started runs a release with self-healing.
func (l List) SupportsSelfHeal() bool {
	return !slices.ContainsFunc(l, func(m *consensuspb.Member) bool { return m.Log != 0 && m.Protocol < version.SelfHeal })
}
