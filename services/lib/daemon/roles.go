package daemon

import "github.com/quartet-kv/quartet/services/internal/mtls"

// The roles of the daemons. Each organizational unit in a certificate grants its holder one role.
const (
	RoleConsensusd = mtls.RoleConsensusd
	RoleStored     = mtls.RoleStored
	RoleLeased     = mtls.RoleLeased
	RoleGatewayd   = mtls.RoleGatewayd
)
