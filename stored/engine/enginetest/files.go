package enginetest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime/pprof"
	"strconv"
	"strings"
	"time"

	"github.com/quartet-kv/quartet/stored/engine"
)

// releaseWaitMax is how long the goroutines and the files of a closed engine may last. Only a failing test reaches it.
var releaseWaitMax = 30 * time.Second

// move opens the directory under another name, and then a copy of it.
func move(s *subject) {
	s.write(row("a", 1))
	s.restart()
	s.write(row("b", 1))
	s.sync()
	s.close()
	renamed := filepath.Join(s.TempDir(), "renamed")
	s.must("rename the directory", os.Rename(s.dir, renamed))
	copied := s.TempDir()
	s.must("copy the directory", os.CopyFS(copied, os.DirFS(renamed)))
	for _, dir := range []string{renamed, copied} {
		s.dir = dir
		s.open()
		s.checkAll()
		s.must("Purge", s.e.Purge([]engine.Version{version("a", 1)})) // must not affect the other directory
		s.must("Sync", s.e.Sync(s.mark))
		s.close()
	}
}

// closing checks that Close leaves no goroutine and no open file. The goroutines of the engine inherit a profiler
// label. Only the second use of the engine has that label, because a library may start goroutines once per process.
func closing(s *subject) {
	use := func(context.Context) {
		s.write(row("a", engine.Stamp(s.opens)), row("b", engine.Stamp(s.opens)))
		s.purge(version("a", engine.Stamp(s.opens)))
		s.always(s.checkAll)
		s.close()
	}
	use(s.Context())
	label := fmt.Sprintf("%p", s)
	pprof.Do(s.Context(), pprof.Labels("enginetest", label), func(ctx context.Context) {
		s.open()
		use(ctx)
	})
	for deadline := time.Now().Add(releaseWaitMax); ; time.Sleep(10 * time.Millisecond) {
		left := append(s.goroutines(label), s.openFiles()...)
		if len(left) == 0 {
			return
		}
		if time.Now().After(deadline) {
			s.Fatalf("these goroutines and files remain after Close:\n%s", strings.Join(left, "\n"))
		}
	}
}

// goroutines returns the stacks of the goroutines that have a label.
func (s *subject) goroutines(label string) (stacks []string) {
	var profile strings.Builder
	s.must("list the goroutines", pprof.Lookup("goroutine").WriteTo(&profile, 1))
	for stack := range strings.SplitSeq(profile.String(), "\n\n") {
		if strings.Contains(stack, strconv.Quote(label)) {
			stacks = append(stacks, stack)
		}
	}
	return stacks
}

// openFiles returns the files in the engine's directory that the process has open. It finds none without Linux's /proc.
func (s *subject) openFiles() (names []string) {
	descriptors, _ := filepath.Glob("/proc/self/fd/*") // the pattern is valid
	for _, descriptor := range descriptors {
		name, _ := os.Readlink(descriptor) // a descriptor that has been closed has no name
		if strings.HasPrefix(name+"/", s.dir+"/") {
			names = append(names, name)
		}
	}
	return names
}
