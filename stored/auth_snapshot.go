package stored

import (
	"github.com/quartet-kv/quartet/services/auth"
	"github.com/quartet-kv/quartet/stored/internal/etcdfile"
)

// AuthSnapshot converts an encoded auth state to the contents of a snapshot file without keys, for Import.ReplaceAuth.
func AuthSnapshot(state []byte) ([]byte, error) {
	s, err := auth.Decode(state)
	if err != nil {
		return nil, err
	}
	return etcdfile.EncodeAuth(s)
}
