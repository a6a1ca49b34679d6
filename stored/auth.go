package stored

import "github.com/quartet-kv/quartet/services/lib/auth"

// AuthEnabled reports whether auth is enabled in the entries that the store has applied since it started.
func (s *Stored) AuthEnabled() bool { return s.enabledAuth() != nil }

// enabledAuth returns the users and roles, or nil if auth is disabled. A repair can take the store back to a position before
// auth was enabled, so the state of the failed instance counts until the next instance has reached it.
func (s *Stored) enabledAuth() *auth.State {
	in, failed := s.current.Load(), s.failedAuth.Load()
	if in == nil {
		return failed
	}
	state := in.state.Auth()
	switch {
	case failed != nil && failed.Version > state.Version:
		return failed
	case state.Enabled:
		return state
	}
	return nil
}
