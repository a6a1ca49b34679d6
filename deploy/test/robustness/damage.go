package robustness

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// damage is what happens to a file or a directory.
type damage string

const (
	flipped    damage = "flipped"
	truncated  damage = "truncated"
	deleted    damage = "deleted"
	rolledBack damage = "rolled-back"
	unreadable damage = "unreadable" // needs simulated disks
)

// targets returns patterns for what the damage can affect in the directory of a member with the given engine.
func (d damage) targets(engine string) []string {
	store := "store/" + engine + "/"
	files := []string{
		"consensus/*.seg", "consensus/BEGUN", "consensus/SYNCED",
		store + "segments/*.seg", store + "segments/MANIFEST", store + "BLOCKS", store + "SYNCED",
	}
	switch {
	case engine == "bbolt":
		files = append(files, store+"index/*.db")
	case d == rolledBack: // tables never change
		files = append(files, store+"index/MANIFEST*")
	default:
		files = append(files, store+"index/MANIFEST*", store+"index/*.sst")
	}
	if d == deleted || d == rolledBack {
		return append(files, store+"index", store+"segments", "store", "consensus", "*")
	}
	return files
}

// damageAny damages a random file or directory of a random member.
func damageAny(_ context.Context, s *scene, r *rand.Rand, say func(string, ...any)) error {
	kinds := []damage{flipped, truncated, deleted, rolledBack}
	if s.disks != nil {
		kinds = append(kinds, unreadable)
	}
	n, d := r.IntN(members), kinds[r.IntN(len(kinds))]
	targets := d.targets(cmp.Or(s.engines[fmt.Sprint("stored-", n+1)], "badger"))
	targets = slices.DeleteFunc(targets, func(pattern string) bool { // a new index has no table yet
		return eachMatch(s.MemberDir(s.Members()[n].Name), pattern, func(string) error { return nil }) != nil
	})
	if len(targets) == 0 {
		return fmt.Errorf("m%d has no files", n+1)
	}
	target := targets[r.IntN(len(targets))]
	say("%s of m%d %s", target, n+1, d)
	return s.damage(n, target, d)
}

// damage damages all files of the member with index n that match a pattern, and waits for the repair. Only the
// processes that use these files are stopped for it. It first mends an earlier bad sector, because it reads the files.
// Such a sector remains in a file that the member does not need.
func (s *scene) damage(n int, pattern string, d damage) error {
	if s.disks != nil {
		s.disks[n].MendSector()
	}
	member := s.Members()[n].Name
	dir, old := s.MemberDir(member), filepath.Join(s.Dir(), "old")
	return s.repairs(member, func(ctx context.Context) error {
		source := dir
		if d == rolledBack {
			source = old
			defer os.RemoveAll(old)
			err := s.whileStopped(ctx, member, pattern, func() error {
				return eachMatch(dir, pattern, func(path string) error { return copyPath(dir, old, path) })
			})
			if err := errors.Join(err, s.waitIntact(ctx)); err != nil {
				return err
			}
		}
		return s.whileStopped(ctx, member, pattern, func() error {
			return eachMatch(source, pattern, func(path string) error {
				file := filepath.Join(dir, path)
				switch d {
				case deleted:
					return os.RemoveAll(file)
				case rolledBack:
					return errors.Join(os.RemoveAll(file), copyPath(old, dir, path))
				}
				content, err := os.ReadFile(file)
				if err != nil || len(content) == 0 {
					return err
				}
				middle := len(bytes.TrimRight(content, "\x00")) / 2 // log segments are preallocated
				switch d {
				case truncated:
					return os.Truncate(file, int64(middle))
				case unreadable:
					return s.disks[n].BreakSector(path, int64(middle))
				}
				content[middle] ^= 1
				return os.WriteFile(file, content, 0o600)
			})
		})
	})
}

// whileStopped runs do while the member's processes that use the files of a pattern are stopped.
func (s *scene) whileStopped(ctx context.Context, member, pattern string, do func() error) error {
	names := s.DataProcesses(member)
	switch {
	case strings.HasPrefix(pattern, "consensus"):
		names = names[:1]
	case strings.HasPrefix(pattern, "store"):
		names = names[len(names)-1:]
	}
	for _, name := range slices.Backward(names) {
		if err := s.Terminate(ctx, name); err != nil {
			return err
		}
	}
	return errors.Join(do(), s.RestartMember(member))
}

// eachMatch calls do with the relative path of every match in dir. There must be a match.
func eachMatch(dir, pattern string, do func(path string) error) error {
	paths, err := fs.Glob(os.DirFS(dir), pattern)
	if len(paths) == 0 {
		return errors.Join(err, fmt.Errorf("%s has no %s", dir, pattern))
	}
	for _, path := range paths {
		err = errors.Join(err, do(path))
	}
	return err
}

// copyPath copies a file or a directory to the same relative path in another directory.
func copyPath(from, to, path string) error {
	from, to = filepath.Join(from, path), filepath.Join(to, path)
	if info, err := os.Stat(from); err == nil && info.IsDir() {
		return os.CopyFS(to, os.DirFS(from))
	}
	content, err := os.ReadFile(from)
	return errors.Join(err, os.MkdirAll(filepath.Dir(to), 0o700), os.WriteFile(to, content, 0o600))
}
