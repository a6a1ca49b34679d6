package allinone

import (
	"github.com/quartet-kv/quartet/deploy/internal/install"
	"github.com/quartet-kv/quartet/services/lib/filesys"
)

// RestoreDir returns the directory in which the store and the log of an empty member can be prepared while the
// member runs. The member ignores that directory until CommitRestore.
func RestoreDir(dataDir string) string { return install.Background.In(dataDir) }

// CommitRestore atomically makes the content of RestoreDir the data that the next OpenMember opens.
func CommitRestore(dataDir string) error { return install.Seal(filesys.OS(), dataDir) }
