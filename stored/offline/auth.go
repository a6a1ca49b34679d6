package offline

import (
	"cmp"

	"github.com/quartet-kv/quartet/services/lib/auth"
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

// ExtractAuth is AuthSnapshot for the users and roles of a snapshot file.
func ExtractAuth(snapshotFile string) ([]byte, error) {
	f, err := etcdfile.Open(snapshotFile, false, nil)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	s, err := f.AuthState()
	if err != nil {
		return nil, err
	}
	return etcdfile.EncodeAuth(cmp.Or(s, auth.New()))
}
