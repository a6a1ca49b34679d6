// Package cgroup finds the cgroups, of version 1 or 2, whose limits apply to this process.
package cgroup

import (
	"path/filepath"
	"slices"

	"github.com/prometheus/procfs"
)

// Dirs returns the directories of a process's cgroup for a controller, and of the ancestors that the mounts show.
func Dirs(mounts []*procfs.MountInfo, process procfs.Proc, controller string) (dirs []string) {
	groups, _ := process.Cgroups()
	for _, group := range groups {
		for _, mount := range mounts {
			_, hasController := mount.SuperOptions[controller]
			v1 := hasController && slices.Contains(group.Controllers, controller)
			v2 := mount.FSType == "cgroup2" && group.HierarchyID == 0
			dir, _ := filepath.Rel(mount.Root, group.Path) // an error leaves no local path
			for ; (v1 || v2) && filepath.IsLocal(dir); dir = filepath.Join(dir, "..") {
				dirs = append(dirs, filepath.Join(mount.MountPoint, dir))
			}
		}
	}
	return dirs
}
