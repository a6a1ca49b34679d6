package authn

// level is what a gateway asks of a caller before the call.
type level int

const (
	// state: the state machine decides, by the keys or by the change.
	state level = iota + 1
	// open: nothing is asked.
	open
	// later: the method asks who calls once it has looked at the request.
	later
	// perRequest: each request of the stream is checked.
	perRequest
	// named: any user.
	named
	// admin: the role root.
	admin
)

// levels of every method that a gateway serves. One that is missing is for admins.
var levels = map[string]level{
	"/etcdserverpb.KV/Range":       later,
	"/etcdserverpb.KV/RangeStream": later,
	"/etcdserverpb.KV/Put":         later,
	"/etcdserverpb.KV/DeleteRange": later,
	"/etcdserverpb.KV/Txn":         later,
	"/etcdserverpb.KV/Compact":     admin,

	"/etcdserverpb.Watch/Watch": perRequest,

	"/etcdserverpb.Lease/LeaseGrant":      named,
	"/etcdserverpb.Lease/LeaseRevoke":     named,
	"/etcdserverpb.Lease/LeaseKeepAlive":  perRequest,
	"/etcdserverpb.Lease/LeaseTimeToLive": named,
	"/etcdserverpb.Lease/LeaseLeases":     named,

	"/etcdserverpb.Cluster/MemberAdd":     later,
	"/etcdserverpb.Cluster/MemberRemove":  admin,
	"/etcdserverpb.Cluster/MemberUpdate":  admin,
	"/etcdserverpb.Cluster/MemberPromote": admin,
	"/etcdserverpb.Cluster/MemberList":    named,

	"/etcdserverpb.Maintenance/Alarm":      named, // to change one takes an admin, which stores see to
	"/etcdserverpb.Maintenance/Status":     named,
	"/etcdserverpb.Maintenance/Defragment": admin,
	"/etcdserverpb.Maintenance/Hash":       admin,
	"/etcdserverpb.Maintenance/HashKV":     admin,
	"/etcdserverpb.Maintenance/Snapshot":   admin,
	"/etcdserverpb.Maintenance/MoveLeader": admin,
	"/etcdserverpb.Maintenance/Downgrade":  admin,

	"/etcdserverpb.Auth/AuthStatus":   state, // needs no token, but refuses an invalid one
	"/etcdserverpb.Auth/Authenticate": open,

	// These look at the latest state by themselves.
	"/etcdserverpb.Auth/UserGet":  state,
	"/etcdserverpb.Auth/UserList": state,
	"/etcdserverpb.Auth/RoleGet":  state,
	"/etcdserverpb.Auth/RoleList": state,

	"/etcdserverpb.Auth/AuthEnable":           state,
	"/etcdserverpb.Auth/AuthDisable":          state,
	"/etcdserverpb.Auth/UserAdd":              state,
	"/etcdserverpb.Auth/UserDelete":           state,
	"/etcdserverpb.Auth/UserChangePassword":   state,
	"/etcdserverpb.Auth/UserGrantRole":        state,
	"/etcdserverpb.Auth/UserRevokeRole":       state,
	"/etcdserverpb.Auth/RoleAdd":              state,
	"/etcdserverpb.Auth/RoleDelete":           state,
	"/etcdserverpb.Auth/RoleGrantPermission":  state,
	"/etcdserverpb.Auth/RoleRevokePermission": state,

	// What these do, they do as the caller.
	"/v3lockpb.Lock/Lock":             later,
	"/v3lockpb.Lock/Unlock":           later,
	"/v3electionpb.Election/Campaign": later,
	"/v3electionpb.Election/Proclaim": later,
	"/v3electionpb.Election/Leader":   later,
	"/v3electionpb.Election/Observe":  perRequest,
	"/v3electionpb.Election/Resign":   later,

	"/quartet.gateway.v1.Overview/Get": admin,
	"/quartet.gateway.v1.Load/Get":     admin,
	"/quartet.gateway.v1.Usage/Get":    admin,

	"/quartet.gateway.v1.Tokens/ReplaceKey": admin,
	"/quartet.gateway.v1.Users/Export":      admin,

	"/grpc.health.v1.Health/Check": open,
	"/grpc.health.v1.Health/Watch": open,
	"/grpc.health.v1.Health/List":  open,
}

// withoutQuorum are the methods for users that a gateway serves when it is cut off.
var withoutQuorum = map[string]bool{
	"/etcdserverpb.Cluster/MemberList":     true,
	"/etcdserverpb.Maintenance/Status":     true,
	"/etcdserverpb.Maintenance/Defragment": true,
	"/etcdserverpb.Maintenance/Hash":       true,
	"/etcdserverpb.Maintenance/HashKV":     true,
	"/etcdserverpb.Maintenance/Snapshot":   true,
	"/quartet.gateway.v1.Overview/Get":     true,
	"/quartet.gateway.v1.Load/Get":         true,
	"/quartet.gateway.v1.Usage/Get":        true,
}
