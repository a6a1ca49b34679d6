package datadir

import (
	"os"
	"path/filepath"
	"slices"
)

// Placeholder is the content of member/snap/db in a data directory without files of etcd. Start scripts take a
// directory without that file for an empty one. The file is not empty, because etcd would make a new database of
// an empty file. The text identifies the file, so it must never change.
const Placeholder = "This file is a placeholder of Quartet for start scripts. It holds no data and is not a backup.\n" +
	"The data is in the directories consensus and store. Use \"quartet snapshot save\" for a backup.\n"

// PlaceholderTemp is the name of the placeholder's directory "member" while it is created or removed.
const PlaceholderTemp = ".placeholder.tmp"

// PlaceholderID is a file in "member" and in the data directory. A copy of "member" has an outdated one.
const PlaceholderID = "placeholder.id"

// IsPlaceholder reports whether the content of a file is Placeholder.
func IsPlaceholder(path string) bool {
	if info, err := os.Stat(path); err != nil || info.Size() != int64(len(Placeholder)) {
		return false
	}
	content, err := os.ReadFile(path)
	return err == nil && string(content) == Placeholder
}

// HasPlaceholder reports whether the entry "member" of a data directory holds the placeholder, and besides it at
// most the PlaceholderID.
func HasPlaceholder(dir string) bool {
	for _, parent := range []string{"member", "member/snap"} {
		entries, err := os.ReadDir(filepath.Join(dir, parent))
		entries = slices.DeleteFunc(entries, func(e os.DirEntry) bool { return matches(e.Name(), PlaceholderID+"*") })
		if err != nil || len(entries) != 1 {
			return false
		}
	}
	return IsPlaceholder(etcdDB(dir))
}
