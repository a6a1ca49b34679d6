package datadir

import (
	"os"
	"path/filepath"
)

// The search for a database in one entry of a shared directory ends at these limits. The depth reaches the files of a
// data directory that is nested two levels down.
const (
	searchDepthMax   = 5
	searchEntriesMax = 10_000
)

// databasesIn reduces the unknown entries of a shared directory to the paths that may be somebody's data. An unknown
// entry inside one of the Subdirs stays, because the server would mix its own files with it.
func (l Layout) databasesIn(dir string, unknown []string) (found []string) {
	for _, name := range unknown {
		if filepath.Dir(name) != "." || matches("/"+name, l.Databases...) {
			found = append(found, name)
			continue
		}
		path := l.search(dir, name)
		if path != "" {
			found = append(found, path)
		}
	}
	return found
}

// search returns the path of a database's file at or below an entry of dir, or "". It follows symbolic links, and
// skips what it cannot read.
func (l Layout) search(dir, name string) string {
	level, budget := []string{name}, searchEntriesMax
	for range searchDepthMax {
		var next []string
		for _, path := range level {
			info, err := os.Stat(filepath.Join(dir, path))
			if err != nil {
				continue
			}
			if info.Mode().IsRegular() && matches(filepath.Base(path), l.Databases...) {
				return path
			}
			if !info.IsDir() || budget == 0 {
				continue
			}
			for _, entry := range firstNames(filepath.Join(dir, path), budget) {
				next = append(next, filepath.Join(path, entry))
				budget--
			}
		}
		level = next
	}
	return ""
}

// firstNames returns up to n names of a directory, or none if it cannot be read.
func firstNames(dir string, n int) []string {
	f, err := os.Open(dir)
	if err != nil {
		return nil
	}
	defer f.Close()
	names, _ := f.Readdirnames(n)
	return names
}
