package backup

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

func bumpBy(billions int64) string { return fmt.Sprint("--bump-revision=", billions*defaultBump) }

func TestRepeatedRestoreOfOneMemberNamesTheBump(t *testing.T) {
	f := stoppedBackup(t)
	bumpedBy := func(billions int64) string { return fmt.Sprint("bumped to ", f.stored+billions*defaultBump) }
	for i, step := range []struct {
		member      int
		flags, want []string
	}{
		{member: 1, want: []string{bumpedBy(1)}},
		{member: 2, want: []string{bumpedBy(1)}},
		{member: 2, flags: []string{bumpBy(1)}, want: []string{bumpedBy(1), "watchers can miss changes", bumpBy(2)}},
		{member: 3, want: []string{bumpedBy(1)}},
		{member: 2, want: []string{bumpedBy(2), "cannot join them; to join them, restore it again with " + bumpBy(1)}},
		{member: 2, flags: []string{bumpBy(1)}, want: []string{bumpedBy(1)}},
		// A playbook that is repeated on all members gives them one revision.
		{member: 1, want: []string{bumpedBy(2)}},
		{member: 3, want: []string{bumpedBy(2)}},
		{member: 1, want: []string{bumpedBy(3), "warning: this restore used " + bumpBy(3)}},
		// The last restored cluster may have served more than ten writes.
		{member: 1, flags: []string{"--bump-revision=3000000010"}, want: []string{"watchers can miss changes", bumpBy(4)}},
	} {
		args := []string{"backup", "restore", "--from", f.target, toRevision(f.stored), "--data-dir", t.TempDir(),
			"--initial-cluster=m1=http://127.0.0.1:1,m2=http://127.0.0.1:2,m3=http://127.0.0.1:3",
			fmt.Sprint("--name=m", step.member), fmt.Sprint("--initial-advertise-peer-urls=http://127.0.0.1:", step.member)}
		out, err := f.try(f.program, append(args, step.flags...)...)
		for _, want := range step.want {
			if err != nil || !strings.Contains(out, want) {
				t.Fatalf("step %d, %+v ended with %v:\n%s", i, step, err, out)
			}
		}
	}
}

func TestReplacingALostDiskWarnsOfTheBump(t *testing.T) {
	f := stoppedBackup(t)
	file := filepath.Join(t.TempDir(), "saved.db")
	f.run(f.program, "snapshot", "save", file, "--endpoints", f.source.Endpoints()[0])
	for _, command := range [][]string{{"snapshot", "restore", file}, {"backup", "restore", "--from", f.target}} {
		for _, given := range []bool{false, true} {
			args := append(command, "--replace", "--store-dir", t.TempDir(), "--consensus-dir", t.TempDir())
			if given {
				args = append(args, bumpBy(1))
			}
			out := f.run(f.program, args...)
			if strings.Contains(out, "warning: this restore used "+bumpBy(1)) == given {
				t.Errorf("%v must warn exactly if it has no bump:\n%s", args, out)
			}
		}
	}
}
