package mvcc

import (
	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/auth"
)

// authChangesBytesMax limits the recent changes of users and roles that a store keeps, about 1,500 small ones.
// A gateway that is further behind loads all users and roles.
const (
	authChangesBytesMax     = 256 << 10
	authChangeOverheadBytes = 128
)

// authLog is the users and roles, and the last changes that have led to them. Each change adds one to the version.
type authLog struct {
	state   *auth.State
	changes []*logpb.AuthChange
	bytes   int
}

func changeBytes(c *logpb.AuthChange) int {
	return authChangeOverheadBytes + len(c.Request) + len(c.Secret)
}

// Auth returns the current users and roles. They change before anything that was written after the change can be read,
// so a check after a read is never too early.
func (s *State) Auth() *auth.State { return s.auth.Load().state }

// SetAuth replaces the users and roles, and forgets their changes. The caller holds the pipeline's lock.
func (s *State) SetAuth(a *auth.State) { s.auth.Store(&authLog{state: a.Indexed()}) }

// ChangeAuth replaces the users and roles with the result of one change. The caller holds the pipeline's lock.
func (s *State) ChangeAuth(a *auth.State, change *logpb.AuthChange) {
	next := *s.auth.Load()
	next.state = a
	next.changes = append(next.changes, change) // readers of the earlier log do not look beyond its length
	next.bytes += changeBytes(change)
	for next.bytes > authChangesBytesMax {
		next.bytes -= changeBytes(next.changes[0])
		next.changes = next.changes[1:]
	}
	s.auth.Store(&next)
}

// AuthSince returns the current users and roles, and the changes after an earlier version. It returns no changes unless it
// has all of them.
func (s *State) AuthSince(version uint64) (*auth.State, []*logpb.AuthChange) {
	log := s.auth.Load()
	kept := uint64(len(log.changes))
	if version > log.state.Version || log.state.Version-version > kept {
		return log.state, nil
	}
	return log.state, log.changes[kept-(log.state.Version-version):]
}
