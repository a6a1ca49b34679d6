package auth_test

import (
	"testing"

	"pgregory.net/rapid"

	"go.etcd.io/etcd/api/v3/authpb"

	"github.com/quartet-kv/quartet/services/lib/auth"
)

// alphabet of the test's keys, in order: every range of them is walked.
var alphabet = []string{"a", "a\x00", "aa", "b", "b\x00", "ba", "c", "d", "e"}

func within(key, begin, end string) bool {
	switch end {
	case "":
		return key == begin
	case "\x00":
		return key >= begin
	}
	return key >= begin && key < end
}

// TestCoverage compares with a walk over every key: what is allowed is covered key
// by key, and what is covered by ranges that touch is allowed.
func TestCoverage(t *testing.T) {
	keys := rapid.SampledFrom(alphabet)
	ends := rapid.SampledFrom(append([]string{"", "\x00"}, alphabet...))
	rapid.Check(t, func(t *rapid.T) {
		s := auth.New()
		s.Enabled = true
		s.Users["u"] = &auth.User{User: &authpb.User{Name: []byte("u"), Roles: []string{"r", "s"}}}
		var granted []*authpb.Permission
		for _, role := range []string{"r", "s"} {
			r := &authpb.Role{Name: []byte(role)}
			for range rapid.IntRange(0, 4).Draw(t, "permissions") {
				begin, end := keys.Draw(t, "key"), ends.Draw(t, "end")
				if len(end) > 0 && end != "\x00" && begin >= end {
					continue // such a permission cannot be granted
				}
				r.KeyPermission = append(r.KeyPermission, &authpb.Permission{PermType: authpb.Permission_READ, Key: []byte(begin), RangeEnd: []byte(end)})
			}
			s.Roles[role] = r
			granted = append(granted, r.KeyPermission...)
		}
		begin, end := keys.Draw(t, "asked key"), ends.Draw(t, "asked end")
		if len(end) > 0 && end != "\x00" && begin >= end {
			return
		}
		caller := auth.Caller{User: "u", Revision: auth.AnyRevision}
		allowed := s.Read(caller, []byte(begin), []byte(end)) == nil
		if s.Write(caller, []byte(begin), nil) == nil {
			t.Fatal("a permission to read writes")
		}
		covered, open := true, end != "\x00"
		for _, key := range alphabet {
			one := !within(key, begin, end)
			for _, p := range granted {
				one = one || within(key, string(p.Key), string(p.RangeEnd))
				open = open || string(p.RangeEnd) == "\x00"
			}
			covered = covered && one
		}
		if allowed && !(covered && open) {
			t.Fatalf("[%q, %q) is allowed and not covered by %v", begin, end, granted)
		}
		if single := end == ""; single && covered && !allowed {
			t.Fatalf("%q is covered by %v and refused", begin, granted)
		}
	})
}

func TestAdjacentPermissionsCover(t *testing.T) {
	s := auth.New()
	s.Enabled = true
	s.Users["u"] = &auth.User{User: &authpb.User{Name: []byte("u"), Roles: []string{"r"}}}
	s.Roles["r"] = &authpb.Role{KeyPermission: []*authpb.Permission{
		{Key: []byte("c"), RangeEnd: []byte{0}}, {Key: []byte("a"), RangeEnd: []byte("b")}, {Key: []byte("b"), RangeEnd: []byte("c")},
	}}
	if err := s.Read(auth.Caller{User: "u", Revision: auth.AnyRevision}, []byte("a"), []byte{0}); err != nil {
		t.Error(err)
	}
}
