// Package membership computes member IDs and cluster IDs, and maintains the member list.
//
// The IDs are computed as in etcd, so that tools that identify a cluster by its IDs keep working:
//
//	member ID  = first 8 bytes, big endian, of SHA1(sorted peer URLs, joined, then the cluster token)
//	cluster ID = first 8 bytes, big endian, of SHA1(sorted member IDs, 8 bytes each, big endian)
//
// For a member that is added later, the time of the addition in Unix seconds replaces the token.
//
// The membership is stored in the Raft log. The first entries of a cluster add its initial members, and
// each entry carries the member's row as its context. A State is rebuilt from the log's metadata and the
// entries after it.
package membership

import (
	"cmp"
	"crypto/sha1"
	"encoding/binary"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/quartet-kv/quartet/proto/consensuspb"
	"github.com/quartet-kv/quartet/services/lib/logid"
)

// MemberID is the id of a member with these peer URLs in a cluster that starts
// with this token.
func MemberID(peerURLs []string, token string) uint64 {
	sorted := slices.Sorted(slices.Values(peerURLs))
	sum := sha1.Sum([]byte(strings.Join(sorted, "") + token))
	return binary.BigEndian.Uint64(sum[:8])
}

// TokenHash returns the value that stands for a cluster token in the member rows. It is never 0.
func TokenHash(token string) uint64 { return MemberID(nil, token) | 1 }

// AddedID is the id of a member that is added at a time, in Unix seconds, so
// that the URLs of one that was removed can be used again.
func AddedID(peerURLs []string, unix int64) uint64 {
	return MemberID(peerURLs, strconv.FormatInt(unix, 10))
}

// ClusterID is the id of a cluster that starts with these members.
func ClusterID(memberIDs []uint64) uint64 {
	b := make([]byte, 0, 8*len(memberIDs))
	for _, id := range slices.Sorted(slices.Values(memberIDs)) {
		b = binary.BigEndian.AppendUint64(b, id)
	}
	sum := sha1.Sum(b)
	return binary.BigEndian.Uint64(sum[:8])
}

// PeerAddress is what to dial for a member: the address part of its first peer
// URL. A peer URL without a scheme is an address already.
func PeerAddress(m *consensuspb.Member) (string, error) {
	if len(m.PeerUrls) == 0 {
		return "", fmt.Errorf("member %s has no peer URL", m.Name)
	}
	raw := m.PeerUrls[0]
	if !strings.Contains(raw, "://") {
		return raw, nil
	}
	u, err := url.Parse(raw)
	if err != nil {
		return "", fmt.Errorf("peer URL of member %s: %w", m.Name, err)
	}
	if u.Scheme == "unix" || u.Scheme == "unixs" {
		return "unix:" + u.Host + u.Path, nil
	}
	if u.Host == "" {
		return "", fmt.Errorf("peer URL %s of member %s has no host", raw, m.Name)
	}
	return u.Host, nil
}

// Identity is who a log belongs to. It never changes.
type Identity struct {
	Cluster, Member, Epoch uint64
	// Log tells the log from any other that the same member may begin.
	Log uint64
	// Fork is the last index that the log has in common with earlier epochs.
	Fork uint64
	// Origin is the epoch that the log began with: above 1 with a restored state, and 0 if it is unknown.
	Origin uint64
	// Seed identifies that restored state; see logid.History.
	Seed uint64
	// AutoRestored is true if empty members began this epoch from a backup, without an operator.
	AutoRestored bool
}

// Foreign reports whether a store is known to belong to another cluster.
func (id Identity) Foreign(store *consensuspb.DeliverStart) bool {
	return store.GetClusterId() != 0 && store.GetClusterId() != id.Cluster
}

// Rejects reports whether a store's data is known to begin with other data than the log.
func (id Identity) Rejects(store *consensuspb.DeliverStart) bool {
	at := logid.FromProto(store.GetAfter())
	if id.Origin == 0 { // the log begins after a store's position, so it continues no restore
		return at.Index == 0 && at.Epoch > 1
	}
	return logid.OriginOfStore(store.GetOrigin(), at).Differs(logid.Origin{Epoch: logid.Epoch(id.Origin), Seed: id.Seed})
}

// Describe writes the identity into a status. IdentityOf is the reverse.
func (id Identity) Describe(st *consensuspb.Status) {
	st.ClusterId, st.MemberId, st.Epoch, st.Log = id.Cluster, id.Member, id.Epoch, id.Log
	st.Fork, st.Origin, st.Seed, st.AutoRestored = id.Fork, id.Origin, id.Seed, id.AutoRestored
}

// IdentityOf returns the identity of the log that a status describes.
func IdentityOf(st *consensuspb.Status) Identity {
	return Identity{
		Cluster: st.ClusterId, Member: st.MemberId, Epoch: st.Epoch, Log: st.Log,
		Fork: st.Fork, Origin: st.Origin, Seed: st.Seed, AutoRestored: st.AutoRestored,
	}
}

// Static is the first membership of a cluster, from configuration.
type Static struct {
	Token   string
	Members []*consensuspb.Member // ids are filled in by Resolve
}

// Resolve gives every member its id, sorts them by it, and returns the
// identity of the one called name. Every fault of the list is reported.
func (s *Static) Resolve(name string) (Identity, error) {
	var all []error
	names, ids := map[string]bool{}, map[uint64]bool{}
	id := Identity{Epoch: 1}
	for _, m := range s.Members {
		if _, err := PeerAddress(m); err != nil {
			all = append(all, err)
			continue
		}
		m.Id = MemberID(m.PeerUrls, s.Token)
		if names[m.Name] {
			all = append(all, fmt.Errorf("two members are named %q", m.Name))
		}
		if ids[m.Id] {
			all = append(all, fmt.Errorf("member %s has the same peer URLs as another member", m.Name))
		}
		names[m.Name], ids[m.Id] = true, true
		if m.Name == name {
			id.Member = m.Id
		}
	}
	if id.Member == 0 {
		all = append(all, fmt.Errorf("this member, %q, is not in the list of members", name))
	}
	if err := errors.Join(all...); err != nil {
		return Identity{}, err
	}
	slices.SortFunc(s.Members, func(a, b *consensuspb.Member) int { return cmp.Compare(a.Id, b.Id) })
	members := make([]uint64, len(s.Members))
	for i, m := range s.Members {
		members[i] = m.Id
	}
	id.Cluster = ClusterID(members)
	return id, nil
}

// List is the membership as of an index of the log. It is a value: changes make
// another one, so that a List may be shared.
type List []*consensuspb.Member

// With returns the list with m added, or in place of the row with its id.
func (l List) With(m *consensuspb.Member) List {
	out := slices.DeleteFunc(slices.Clone(l), func(o *consensuspb.Member) bool { return o.Id == m.Id })
	out = append(out, m)
	slices.SortFunc(out, func(a, b *consensuspb.Member) int { return cmp.Compare(a.Id, b.Id) })
	return out
}

// Without returns the list without the member of this id.
func (l List) Without(id uint64) List {
	return slices.DeleteFunc(slices.Clone(l), func(o *consensuspb.Member) bool { return o.Id == id })
}

// Find returns the member of this id, or nil.
func (l List) Find(id uint64) *consensuspb.Member {
	for _, m := range l {
		if m.Id == id {
			return m
		}
	}
	return nil
}
