package filetest

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// killDir names the directory to a child process of Kill.
const killDir = "QUARTET_ENGINE_KILL_DIR"

// livesFull is how often Kill kills with -enginetest.full.
const livesFull = 300

// purgeAfter is how far behind the last Sync a child purges.
const purgeAfter = 500

// A child writes stampsPerWrite stamps in one call, and syncs after stampsPerSync.
const (
	stampsPerWrite = 20
	stampsPerSync  = 200
)

// aheadMax is the number of stamps that a child writes during one purge. Pebble runs a manual compaction only
// when no automatic compaction is due, so unlimited writes can delay Reclaim indefinitely.
const aheadMax = 2000

// fewKeys is the number of keys that a child overwrites.
const fewKeys = 50

// goneVersions is the number of versions of each key that a child purges completely.
const goneVersions = 100

// progress is what a child has reported as durable.
type progress struct {
	synced engine.Stamp
	// purged is the stamp below which no version of a goneKey exists.
	purged engine.Stamp
}

// Kill writes in a child process, kills it at any moment, and looks at what the next
// life finds: all that was synced, and a replay that reaches the same. The child runs
// the same test, which must do nothing else. lose, if there is one, takes away what a power
// cut might have.
func Kill(t *testing.T, lives int, open func(dir string) (engine.Engine, error), lose func(t *testing.T, dir string)) {
	if dir := os.Getenv(killDir); dir != "" {
		e, err := open(dir)
		if err == nil {
			err = writeUntilKilled(e)
		}
		fmt.Fprintln(os.Stderr, "child:", err)
		os.Exit(3)
	}
	if *full {
		lives = livesFull
	}
	dir := t.TempDir()
	var promised engine.Stamp
	for life := range lives {
		reported := oneLife(t, dir)
		promised = max(promised, reported.synced)
		if lose != nil {
			lose(t, dir)
		}
		e, err := open(dir)
		if err != nil {
			t.Fatalf("life %d: %v", life, err)
		}
		synced := engine.Stamp(e.Synced())
		if synced < promised {
			t.Errorf("after kill %d, Synced returned %d, but Sync had returned for %d", life, synced, promised)
		}
		must(t, e.Write(batchFrom(synced+1))) // replaces the rows that were not synced
		if err := errors.Join(checkOwn(e, synced+stampsPerWrite), checkOthers(e, synced, reported.purged)); err != nil {
			t.Errorf("after kill %d: %v", life, err)
		}
		if mustClose(t, e); t.Failed() {
			return
		}
	}
	t.Logf("%d stamps synced", promised)
}

// batchFrom returns the rows of stampsPerWrite stamps. Each stamp overwrites one of few keys, adds a key
// of its own, and writes a key that is purged later.
func batchFrom(first engine.Stamp) (rows []engine.Row) {
	for s := first; s < first+stampsPerWrite; s++ {
		for _, key := range []string{fewKey(s), ownKey(s), goneKey(s)} {
			rows = append(rows, engine.Row{Key: []byte(key), Value: valueOf(s), Stamp: s})
		}
	}
	return rows
}

func valueOf(s engine.Stamp) []byte { return fmt.Appendf(nil, "value %0200d", s) }

func ownKey(s engine.Stamp) string { return fmt.Sprintf("own%08d", s) }

func fewKey(s engine.Stamp) string { return fmt.Sprintf("few%02d", s%fewKeys) }

func goneKey(s engine.Stamp) string { return fmt.Sprintf("gone%08d", s/goneVersions) }

// oneLife runs a child until it has synced at least one purge, kills it some time
// after, and returns its last report.
func oneLife(t *testing.T, dir string) progress {
	t.Helper()
	cmd := exec.Command(os.Args[0], "-test.run=^"+strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^")+"$", "-test.count=1")
	cmd.Env = append(os.Environ(), killDir+"="+dir)
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	var last progress
	for r := bufio.NewScanner(out); r.Scan(); {
		var p progress
		if _, err := fmt.Sscan(r.Text(), &p.synced, &p.purged); err != nil {
			continue
		}
		if last.purged == 0 && p.purged > 0 {
			time.AfterFunc(time.Duration(rand.IntN(400))*time.Millisecond, func() { _ = cmd.Process.Kill() })
		}
		last = p
	}
	if err := cmd.Wait(); err == nil || last.purged == 0 {
		t.Fatalf("the child ended by itself (%v), having promised %d", err, last.synced)
	}
	return last
}

// writeUntilKilled continues from the engine's mark, and prints its progress after each Sync.
func writeUntilKilled(e engine.Engine) error {
	var purged, purging, began engine.Stamp
	var done chan error // nil while no purge runs
	for first := engine.Stamp(e.Synced()) + 1; ; first += stampsPerWrite {
		if err := e.Write(batchFrom(first)); err != nil {
			return err
		}
		last := first + stampsPerWrite - 1
		if len(done) > 0 || done != nil && last >= began+aheadMax {
			if err := <-done; err != nil {
				return err
			}
			purged, done = purging, nil
		}
		if last%stampsPerSync != 0 {
			continue
		}
		if err := e.Sync(uint64(last)); err != nil {
			return err
		}
		if _, err := fmt.Println(last, purged); err != nil {
			return err
		}
		if done == nil && last >= 2*purgeAfter {
			result, from := make(chan error, 1), purged
			done, began, purging = result, last, last
			go func() { result <- purge(e, from, last) }()
		}
	}
}

// purge removes old versions of the few keys, and each goneKey of the stamps in [from, synced). Every other
// time it also reclaims their space.
func purge(e engine.Engine, from, synced engine.Stamp) error {
	var versions []engine.Version
	for s := synced - purgeAfter - fewKeys; s < synced-purgeAfter; s++ {
		versions = append(versions, engine.Version{Key: []byte(fewKey(s)), Stamp: s})
	}
	for s := from; s < synced; s += goneVersions {
		versions = append(versions, engine.Version{Key: []byte(goneKey(s)), Stamp: s + goneVersions - 1})
	}
	if err := e.Purge(versions); err != nil || synced%(2*stampsPerSync) != 0 {
		return err
	}
	return engine.Reclaim(e)
}

var (
	errMissing = errors.New("a row is missing")
	errDiffers = errors.New("a row differs")
)

// checkOwn expects the ownKey of every stamp up to last.
func checkOwn(e engine.Engine, last engine.Stamp) error {
	it := engine.Iterate(e, engine.IterOptions{Lower: []byte("own"), At: last, AllVersions: true})
	defer it.Close()
	n := engine.Stamp(0)
	for ; it.Next(); n++ {
		if r := it.Row(); string(r.Key) != ownKey(r.Stamp) || !bytes.Equal(r.Value, valueOf(r.Stamp)) || r.Stamp <= n {
			return fmt.Errorf("%w: %.40q@%d=%.40q", errDiffers, r.Key, r.Stamp, r.Value)
		}
	}
	if it.Err() == nil && n != last {
		return fmt.Errorf("%w: %d of %d synced keys exist", errMissing, n, last)
	}
	return it.Err()
}

// checkOthers expects the recent versions of the few keys, and no goneKey below the purged stamp. A later goneKey
// must have its newest version, or none.
func checkOthers(e engine.Engine, synced, purged engine.Stamp) error {
	for s := synced; s > 0 && s+purgeAfter > synced; s-- {
		if value, stamp, err := engine.Get(e, []byte(fewKey(s)), s); err != nil || stamp != s || !bytes.Equal(value, valueOf(s)) {
			return errors.Join(fmt.Errorf("%w: %s@%d", errMissing, fewKey(s), s), err)
		}
	}
	it := engine.Iterate(e, engine.IterOptions{Lower: []byte(goneKey(0)), Upper: []byte(ownKey(0)), At: synced})
	defer it.Close()
	for it.Next() {
		r := it.Row()
		if string(r.Key) < goneKey(purged) {
			return fmt.Errorf("the purge of %s@%d was synced, but the row is back", r.Key, r.Stamp)
		}
		if r.Stamp < synced && goneKey(r.Stamp+1) == string(r.Key) {
			return fmt.Errorf("%s@%d remains, but a purge has removed the version above it", r.Key, r.Stamp)
		}
	}
	return it.Err()
}
