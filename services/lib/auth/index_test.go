package auth

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/logpb"
)

func randomChange(r *rand.Rand) *pb.InternalRaftRequest {
	names := []string{Root, "a", "b", "c", "d", "e"}
	user, role := names[r.IntN(len(names))], names[r.IntN(len(names))]
	permission := &authpb.Permission{Key: []byte(user), PermType: authpb.Permission_Type(r.IntN(3))}
	all := []*pb.InternalRaftRequest{
		{AuthEnable: &pb.AuthEnableRequest{}},
		{AuthDisable: &pb.AuthDisableRequest{}},
		{AuthUserAdd: &pb.AuthUserAddRequest{Name: user}},
		{AuthUserDelete: &pb.AuthUserDeleteRequest{Name: user}},
		{AuthUserChangePassword: &pb.AuthUserChangePasswordRequest{Name: user, HashedPassword: "aGFzaA=="}},
		{AuthUserGrantRole: &pb.AuthUserGrantRoleRequest{User: user, Role: role}},
		{AuthUserRevokeRole: &pb.AuthUserRevokeRoleRequest{Name: user, Role: role}},
		{AuthRoleAdd: &pb.AuthRoleAddRequest{Name: role}},
		{AuthRoleDelete: &pb.AuthRoleDeleteRequest{Role: role}},
		{AuthRoleGrantPermission: &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: permission}},
		{AuthRoleRevokePermission: &pb.AuthRoleRevokePermissionRequest{Role: role, Key: permission.Key}},
	}
	return all[r.IntN(len(all))]
}

// TestAllFormsOfAStateAgree compares an indexed state with one that is indexed again for each change, as after a restart,
// and with a copy that is updated with the changes.
func TestAllFormsOfAStateAgree(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	indexed, plain, copied := New(), New(), New()
	var pending []*logpb.AuthChange
	for step := range 3000 {
		request, secret := randomChange(r), fmt.Append(nil, step)
		before := indexed.Encode()
		next, err := indexed.Next(request, secret)
		changed, plainErr := plain.Change(request, secret)
		if !bytes.Equal(indexed.Encode(), before) {
			t.Fatalf("%v has modified the earlier state", request)
		}
		if next.State != indexed {
			pending = append(pending, &logpb.AuthChange{Request: mustMarshal(request), Secret: secret})
		}
		indexed, plain = next.State, changed.State
		want := plain.Encode()
		if fmt.Sprint(err) != fmt.Sprint(plainErr) || !bytes.Equal(indexed.Encode(), want) || indexed.Size() != len(want) {
			t.Fatalf("%v: errors %v and %v, sizes %d and %d", request, err, plainErr, indexed.Size(), len(want))
		}
		for name, u := range plain.Users {
			if deleted := request.AuthRoleDelete; err == nil && deleted != nil && u.Role(deleted.Role) {
				t.Fatalf("%s still has the deleted role %s", name, deleted.Role)
			}
		}
		if len(pending) == 3 {
			update := indexed.EncodeChanges(pending)
			pending = nil
			copied, err = copied.Update(update)
			if err != nil || !bytes.Equal(copied.Encode(), want) {
				t.Fatalf("the copy differs after %v: %v", request, err)
			}
			_, err = copied.Update(update)
			if err == nil {
				t.Fatal("changes were applied to another version")
			}
		}
	}
}

func TestAChangeSharesTheOtherUsersAndRoles(t *testing.T) {
	s := New()
	for i := range 2000 {
		name := fmt.Sprintf("%04d", i)
		for _, request := range []*pb.InternalRaftRequest{
			{AuthRoleAdd: &pb.AuthRoleAddRequest{Name: name}},
			{AuthUserAdd: &pb.AuthUserAddRequest{Name: name}},
			{AuthUserGrantRole: &pb.AuthUserGrantRoleRequest{User: name, Role: name}},
		} {
			next, err := s.Next(request, nil)
			if err != nil {
				t.Fatal(err)
			}
			s = next.State
		}
	}
	allocations := testing.AllocsPerRun(10, func() {
		next, err := s.Next(&pb.InternalRaftRequest{AuthRoleDelete: &pb.AuthRoleDeleteRequest{Role: "1000"}}, nil)
		if err != nil || next.Size() >= s.Size() {
			t.Fatalf("the role was not deleted: %v", err)
		}
	})
	if allocations > 1000 {
		t.Errorf("%.0f allocations to delete one of 2,000 roles", allocations)
	}
}
