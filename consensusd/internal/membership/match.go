package membership

import (
	"slices"

	"github.com/quartet-kv/quartet/proto/consensuspb"
)

// Match finds the rows that have the name or a peer URL of self, which is a member without a log. vacant is a
// row with the same peer URLs that has never started or voted, or nil. old holds the other rows.
func (l List) Match(self *consensuspb.Member) (vacant *consensuspb.Member, old List) {
	for _, m := range l {
		switch {
		case vacant == nil && m.Learner && m.Log == 0 && SameURLs(m, self):
			vacant = m
		case m.Name != "" && m.Name == self.Name, ShareURL(m, self):
			old = append(old, m)
		}
	}
	return vacant, old
}

// SameURLs reports whether two rows have the same peer URLs, in any order.
func SameURLs(a, b *consensuspb.Member) bool {
	return slices.Equal(slices.Sorted(slices.Values(a.PeerUrls)), slices.Sorted(slices.Values(b.PeerUrls)))
}

// ShareURL reports whether two rows have a peer URL in common.
func ShareURL(a, b *consensuspb.Member) bool {
	return slices.ContainsFunc(a.PeerUrls, func(u string) bool { return slices.Contains(b.PeerUrls, u) })
}

// At returns a row that has one of the peer URLs of m, or nil.
func (l List) At(m *consensuspb.Member) *consensuspb.Member {
	if i := slices.IndexFunc(l, func(o *consensuspb.Member) bool { return ShareURL(o, m) }); i >= 0 {
		return l[i]
	}
	return nil
}

// Voters counts the members that vote.
func (l List) Voters() (count int) {
	for _, m := range l {
		if !m.Learner {
			count++
		}
	}
	return count
}
