package enginetest

import (
	"bufio"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/stored/internal/engine"
)

// killDir names the directory to a child process of Kill.
const killDir = "QUARTET_ENGINE_KILL_DIR"

// livesFull is how often Kill kills with -full.
const livesFull = 300

// purgeAfter is how far behind the last Sync a child purges.
const purgeAfter = 500

// aheadMax is the number of stamps that a child writes during one sync and purge. Pebble runs a manual compaction only
// when no automatic compaction is due, so unlimited writes can delay Reclaim indefinitely.
const aheadMax = 2000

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
	if *Full {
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
		synced := e.Synced()
		if synced.Stamp < promised || synced != at(synced.Stamp) {
			t.Fatalf("life %d: synced %v, promised %d", life, synced, promised)
		}
		for s := synced.Stamp + 1; s < synced.Stamp+100; s++ { // replay over what is left
			mustCommit(t, e, s, rowsOf(s)...)
		}
		expect(t, e, synced.Stamp)
		wantRows(t, e, engine.IterOptions{Lower: []byte(goneKey(0)), Upper: []byte(goneKey(reported.purged)), At: synced.Stamp, AllVersions: true})
		mustClose(t, e)
	}
	t.Logf("%d stamps synced", promised)
}

// rowsOf is what the command of a stamp writes: overwrites of few keys, keys of its
// own, a key that is purged later, and now and then a large value.
func rowsOf(s engine.Stamp) []engine.Row {
	value := fmt.Sprintf("value %d %0100d", s, s)
	rows := []engine.Row{row(fewKey(s), value, s), row(fmt.Sprintf("own%08d", s), value, s), row(goneKey(s), "v", s)}
	if s%97 == 0 {
		large := make([]byte, engine.ValueBytesMax-s%1000)
		for i := range large {
			large[i] = byte(uint64(i) * uint64(s))
		}
		rows = append(rows, engine.Row{Key: []byte("large"), Value: large, Stamp: s})
	}
	return rows
}

func fewKey(s engine.Stamp) string { return fmt.Sprintf("few%02d", s%50) }

func goneKey(s engine.Stamp) string { return fmt.Sprintf("gone%08d", s/goneVersions) }

// oneLife runs a child until it has synced at least one purge, kills it some time
// after, and returns its last report.
func oneLife(t *testing.T, dir string) progress {
	t.Helper()
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$", "-test.count=1")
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

// writeUntilKilled continues from where the store stands, and says what it has synced.
func writeUntilKilled(e engine.Engine) error {
	var p progress
	var syncing chan error // nil while no Sync runs
	var began engine.Stamp // the stamp at which that Sync began
	for s := e.Synced().Stamp + 1; ; s++ {
		if err := e.Commit(at(s), rowsOf(s)); err != nil {
			return err
		}
		if s%200 == 0 && syncing == nil {
			done := make(chan error, 1)
			syncing, began = done, s
			go func() { done <- p.syncAndPurge(e, os.Stdout) }()
		}
		if len(syncing) > 0 || syncing != nil && s >= began+aheadMax {
			if err := <-syncing; err != nil {
				return err
			}
			syncing = nil
		}
	}
}

// syncAndPurge syncs and reports that. It then purges the old versions of the few keys, and every
// goneKey that is complete. Every other time it has the engine give the space back.
func (p *progress) syncAndPurge(e engine.Engine, out io.Writer) error {
	pos, err := e.Sync()
	if err != nil {
		return err
	}
	p.synced = pos.Stamp
	if _, err := fmt.Fprintln(out, p.synced, p.purged); err != nil || pos.Stamp < 2*purgeAfter {
		return err
	}
	floor := pos.Stamp - purgeAfter
	versions := []engine.Version{named("large", floor/97*97-97)}
	for s := floor - 100; s < floor-50; s++ {
		versions = append(versions, named(fewKey(s), s))
	}
	for ; p.purged+goneVersions <= pos.Stamp; p.purged += goneVersions { // the last ones are above the floor
		versions = append(versions, named(goneKey(p.purged), p.purged+goneVersions-1))
	}
	err = e.Purge(floor, versions)
	if r, ok := e.(engine.Reclaimer); ok && err == nil && pos.Stamp%2 == 0 {
		err = r.Reclaim()
	}
	return err
}

// expect reads what a store at stamp s must hold.
func expect(t *testing.T, e engine.Engine, s engine.Stamp) {
	t.Helper()
	const all, step = 5000, 89 // older ones were looked at in earlier lives: some of them again
	for a := engine.Stamp(1); a <= s; a++ {
		if a+all > s || a%step == s%step {
			wantGet(t, e, fmt.Sprintf("own%08d", a), s, string(rowsOf(a)[1].Value), a)
		}
	}
	for back := range engine.Stamp(3) { // none of them purged
		for a := s - back*40; a > 0 && a > s-back*40-50 && s > 200; a-- {
			wantGet(t, e, fewKey(a), s-back*40, string(rowsOf(a)[0].Value), a)
		}
	}
	if large := s / 97 * 97; large > 0 {
		wantGet(t, e, "large", s, string(rowsOf(large)[3].Value), large)
	}
}
