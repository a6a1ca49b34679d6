package auth

import (
	"maps"
	"sync"
)

// TokenID identifies a token. It is a prefix of the signature, so it cannot be used as the token.
type TokenID [16]byte

const (
	// expiriesMax limits the tokens in an Expiries, to about 13 MiB.
	expiriesMax = 1 << 18
	// sweepSeconds is the minimum interval between removals of expired tokens.
	sweepSeconds = 10
)

// Expiries holds the expiry times of tokens. All times are the Unix seconds of Instant.Steady.
// The zero value is empty. It is safe for concurrent use.
type Expiries struct {
	mu      sync.Mutex
	expiry  map[TokenID]int64
	sweptAt int64
}

// Get returns the recorded expiry of a token, which may be in the past, or 0 if there is none.
func (e *Expiries) Get(id TokenID) int64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.expiry[id]
}

// Extend records an expiry if it is in the future and later than the recorded one. While the table
// is full, new tokens are ignored, so that they cannot displace tokens that are already in use.
func (e *Expiries) Extend(id TokenID, expiry, now int64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if now-e.sweptAt >= sweepSeconds || now < e.sweptAt {
		maps.DeleteFunc(e.expiry, func(_ TokenID, at int64) bool { return at <= now })
		e.sweptAt = now
	}
	recorded, known := e.expiry[id]
	if expiry <= max(recorded, now) || !known && len(e.expiry) >= expiriesMax {
		return
	}
	if e.expiry == nil {
		e.expiry = make(map[TokenID]int64)
	}
	e.expiry[id] = expiry
}

// Drain empties the table and returns its contents.
func (e *Expiries) Drain() map[TokenID]int64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	all := e.expiry
	e.expiry = nil
	return all
}
