package auth

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
)

// A signing key consists of random bytes and the epoch for which they were drawn. Releases up to 0.6.0 append no epoch.
// They use a key of any length, so they can verify the same tokens.
const (
	keyRandomBytes = 32
	keyEpochBytes  = 8
)

// NewKey returns a random key that signs the tokens of one epoch of the log.
func NewKey(epoch uint64) []byte {
	key := make([]byte, keyRandomBytes)
	rand.Read(key) // never fails
	return binary.BigEndian.AppendUint64(key, epoch)
}

// KeyEpoch returns the only epoch in which a key is the cluster's own, or 0 for an empty key. A key without an epoch
// belongs to the first one, which no restore, import or forced recovery has preceded.
func KeyEpoch(key []byte) uint64 {
	switch len(key) {
	case 0:
		return 0
	case keyRandomBytes + keyEpochBytes:
		return binary.BigEndian.Uint64(key[keyRandomBytes:])
	}
	return 1
}

// WithKey returns the next version of the state, with another signing key. The auth revision stays, so JWTs remain valid.
func (s *State) WithKey(key []byte) *State {
	next := s.clone()
	next.Version++
	next.Secret = bytes.Clone(key)
	return next
}
