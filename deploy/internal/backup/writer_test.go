package backup

import (
	"errors"
	"maps"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/quartet-kv/quartet/deploy/internal/follow"
)

func TestRestartContinuesTheChain(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.record(0)
		f.record(9)
		f.load(5)
		f.record(3)
		if r := f.wantComplete(); r.FirstRevision != 1 || r.Bases != 1 {
			f.Fatalf("got %+v, want only the base at revision 1", r)
		}
		if left, _ := os.ReadDir(f.config.TempDir); len(left) > 0 {
			f.Fatalf("temporary files remain: %v", left)
		}
	})
}

// The run has two chains, several bases and pruning. Every state of the target is one that a kill could leave.
func TestKillAfterEveryWrite(t *testing.T) {
	simulate(t, func(f *fixture) {
		var states []map[string][]byte
		f.target.states = &states
		f.config.BaseInterval, f.config.Retention = 2*time.Second, 3*time.Second
		f.record(10)
		f.load(2)
		f.source.with(func() { f.source.compacted = 13 })
		f.record(26)
		if r := f.wantComplete(); chainNumber(r.Chain) != 2 || r.FirstRevision <= 13 {
			f.Fatalf("got %+v, want a pruned second chain", r)
		}
		f.config.BaseInterval = 0
		restorable := false
		for _, files := range states {
			f.target = &memoryTarget{files: files}
			if restorable = restorable || len(f.target.names(".base")) > 0; restorable {
				for _, r := range f.wantIntact(f.target) {
					f.wantRestore(f.target, Point{Revision: r.FirstRevision}, r.FirstRevision)
					f.wantRestore(f.target, Point{Revision: r.LastRevision}, r.LastRevision)
				}
			}
			stop := f.start()
			time.Sleep(takeoverAfter + f.config.Retention + time.Second)
			f.must(stop())
			if r := f.wantComplete(); len(f.target.names("")) != 2+r.Bases+int(r.Files) {
				f.Fatalf("pruning left files outside %+v: %v", r, f.target.names(""))
			}
		}
	})
}

func TestSecondWriterIsRefused(t *testing.T) {
	simulate(t, func(f *fixture) {
		first, second := f.start(), f.start()
		f.load(12)
		if err := second(); !errors.Is(err, ErrOtherWriter) {
			f.Fatalf("the second writer returned %v", err)
		}
		f.must(first())
		f.wantComplete()
	})
}

func TestWriterExitsAfterATakeover(t *testing.T) {
	simulate(t, func(f *fixture) {
		stop := f.start()
		other := seal(writerName, writerState{Owner: "other", Process: "process 5"}, nil)
		f.must(putBytes(f.Context(), f.target, writerName, other))
		time.Sleep(heartbeatInterval)
		f.load(8)
		f.wantError(stop(), ErrOtherWriter.Error(), "process 5")
		if !slices.Equal(f.target.files[writerName], other) || len(f.target.names(".changes")) > 0 {
			f.Fatal("the writer changed the target after the takeover")
		}
	})
}

func TestForeignWriterFileIsNotReplaced(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.target.files[writerName] = []byte("notes")
		f.wantError(f.start()(), "not part of a backup")
	})
}

func TestDiscontinuityBeginsANewChain(t *testing.T) {
	for name, change := range map[string]func(*fakeSource){
		"compacted":     func(s *fakeSource) { s.with(func() { s.compacted = 11 }) },
		"other cluster": func(s *fakeSource) { s.with(func() { s.cluster++ }) },
		"restored":      func(s *fakeSource) { s.restoreTo(4) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(f *fixture) {
				stop := f.start()
				f.load(7)
				old := f.source.at(8)
				f.source.with(func() { f.source.down = true })
				f.load(3)
				change(f.source)
				f.source.with(func() { f.source.down = false })
				f.load(8)
				f.must(stop())
				ranges := f.wantIntact(f.target)
				if len(ranges) != 2 || ranges[0].LastRevision != 8 || f.metric("chains_started_total") != 2 {
					f.Fatalf("got %+v, want two chains, the first up to revision 8", ranges)
				}
				f.wantRestore(f.target, Point{}, f.source.revision())
				got, _, err := f.restore(f.target, Point{Revision: 8, Chain: "1"})
				if err != nil || !maps.Equal(got.Keys, old.Keys) {
					f.Fatalf("the first chain restored %v, %v; want %v", got, err, old)
				}
				if name == "restored" {
					_, _, err = f.restore(f.target, Point{Revision: 8})
					f.wantError(err, "--chain", ranges[0].Chain, ranges[1].Chain)
					return
				}
				_, _, err = f.restore(f.target, Point{Revision: 9})
				f.wantError(err, "outside the backup")
				f.wantRestore(f.target, Point{Revision: 9, AcceptEarlier: true}, 8)
			})
		})
	}
}

func TestBaseOfAnotherHistoryIsRefused(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.config.BaseInterval = 3 * time.Second
		stop := f.start()
		f.load(4)
		f.source.with(func() {
			f.source.onSnapshot = func() {
				f.source.with(func() { f.source.down = true }) // the stream does not notice the restore
				f.source.restoreTo(3)
				f.source.write()
			}
		})
		time.Sleep(5 * time.Second)
		f.source.with(func() { f.source.down, f.source.onSnapshot = false, nil })
		time.Sleep(time.Second)
		f.must(stop())
		if ranges := f.wantIntact(f.target); len(ranges) != 2 || ranges[0].Bases != 1 {
			f.Fatalf("got %+v, want two chains, the first with one base", ranges)
		}
	})
}

func TestOutagesShowAsLag(t *testing.T) {
	simulate(t, func(f *fixture) {
		stop := f.start()
		for name, set := range map[string]func(bool){
			"source": func(down bool) { f.source.with(func() { f.source.down = down }) },
			"target": func(down bool) { f.target.with(func() { f.target.down = down }) },
		} {
			set(true)
			time.Sleep(time.Minute)
			if lag := f.metric("lag_seconds"); lag < 55 || f.writer.Health() == nil {
				f.Fatalf("the lag is %v after a minute without the %s", lag, name)
			}
			set(false)
			f.load(12)
			if lag := f.metric("lag_seconds"); lag > 1.1 || f.writer.Health() != nil {
				f.Fatalf("the lag is %v after the return of the %s", lag, name)
			}
		}
		f.must(stop())
		f.wantComplete()
	})
}

func TestBufferIsBoundedWhileTheTargetIsDown(t *testing.T) {
	simulate(t, func(f *fixture) {
		stop := f.start()
		f.target.with(func() { f.target.down = true })
		f.load(6)
		for range bufferRevisionsMax + 5000 {
			f.source.write()
		}
		time.Sleep(time.Minute)
		var delivered int64
		f.source.with(func() { delivered = f.source.delivered })
		if delivered > bufferRevisionsMax+1010 || f.metric("lag_revisions") < bufferRevisionsMax || f.metric("errors_total") == 0 {
			f.Fatalf("the writer read %d revisions, and reports a lag of %v", delivered, f.metric("lag_revisions"))
		}
		f.target.with(func() { f.target.down = false })
		time.Sleep(2 * retryMax)
		f.must(stop())
		f.wantComplete()
	})
}

func TestStopFailsIfTheTargetIsDown(t *testing.T) {
	simulate(t, func(f *fixture) {
		stop := f.start()
		f.target.with(func() { f.target.down = true })
		f.load(1)
		f.wantError(stop(), "did not accept the last writes")
	})
}

func TestBasesFollowSizeButNotAuth(t *testing.T) {
	simulate(t, func(f *fixture) {
		wantAuth := func(want string, bases int) {
			f.Helper()
			if got, _ := f.wantRestore(f.target, Point{}, f.source.revision()); got.Auth != want || f.wantComplete().Bases != bases {
				f.Fatalf("restored the users %q from %v, want %q and %d bases", got.Auth, f.target.names(".base"), want, bases)
			}
		}
		stop := f.start()
		before := time.Now()
		f.source.with(func() { f.source.auth = "while running" })
		time.Sleep(3 * authCheckInterval)
		f.must(stop())
		wantAuth("while running", 1)
		if got, _ := f.wantRestore(f.target, Point{Time: before}, 1); got.Auth != "" {
			f.Fatalf("an auth file after the point was used: %v", got)
		}
		f.source.auth = "while stopped"
		f.record(4)
		wantAuth("while stopped", 1)
		f.config.BaseBytes = 1
		stop = f.start()
		time.Sleep(time.Minute)
		f.must(stop())
		wantAuth("while stopped", 2)
	})
}

func TestLeaseChangesAreRestored(t *testing.T) {
	simulate(t, func(f *fixture) {
		want := map[int64]map[int64]int64{}
		set := func(ttls map[int64]int64) {
			f.source.with(func() { f.source.ttls = ttls })
			time.Sleep(time.Second)
			f.load(1)
			want[f.source.revision()] = ttls
		}
		f.source.ttls = map[int64]int64{1: 10, 2: 20}
		stop := f.start()
		set(map[int64]int64{1: 10, 2: 20, 3: 30})
		set(map[int64]int64{2: 20, 3: 30})
		f.must(stop())
		set(map[int64]int64{3: 30})
		f.record(0)
		for revision, ttls := range want {
			if got, _ := f.wantRestore(f.target, Point{Revision: revision}, revision); !maps.Equal(got.TTLs, ttls) {
				f.Errorf("revision %d has the leases %v, want %v", revision, got.TTLs, ttls)
			}
		}
	})
}

func TestBufferForgetsLeasesWithoutRevisions(t *testing.T) {
	b := newBuffer(follow.Position{}, time.Time{})
	for id := range int64(100) {
		if err := b.add(t.Context(), follow.Batch{Granted: []follow.Lease{{ID: id + 1, TTL: 5}}, Revoked: []int64{id}}); err != nil {
			t.Fatal(err)
		}
	}
	if changes := b.takeLeasesLocked(nil); len(changes) != 2 || len(changes[0].ids) != 1 {
		t.Fatalf("got %v, want one revocation and one grant", changes)
	}
}

func TestPruningKeepsTheRetentionPeriodAndForeignFiles(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.config.BaseInterval, f.config.Retention = 2*time.Second, 5*time.Second
		f.record(1)
		chain := f.wantComplete().Chain
		foreign := []string{"chain-notes.txt", chain + "/bases/0.txt", chain + "/changes/00000000000/0000/1.txt"}
		for _, name := range foreign {
			f.target.files[name] = nil
		}
		f.record(60)
		r := f.wantComplete()
		if age := time.Since(r.FirstTime); age < f.config.Retention || age > f.config.Retention+2*f.config.BaseInterval {
			f.Fatalf("the oldest base is %v old", age)
		}
		if got := f.target.names(".txt"); len(got) != len(foreign) {
			f.Fatalf("only the foreign files %v remain", got)
		}
	})
}

func TestPruningDoesNotRelyOnACorruptBase(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.config.BaseInterval = 2 * time.Second
		f.record(12)
		f.target.files[f.target.names(".base")[1]][40] ^= 1
		time.Sleep(time.Hour)
		f.config.BaseInterval, f.config.Retention = 0, time.Minute
		f.record(4)
		f.wantRestore(f.target, Point{Revision: 13}, 13)
		if bases := f.target.names(".base"); len(bases) != 3 {
			f.Fatalf("got %v, want the first base, the corrupt base and its replacement", bases)
		}
	})
}

// The stream reports a lease once, and may do so with a revision that precedes the base of a restore.
func TestRevisionHoldsTheTTLsOfItsLeases(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.source.ttls[-1] = 30 // the lease of revision 4
		for range 3 {
			f.source.write()
		}
		batch, err := f.source.next(f.source.positionLocked(1), map[int64]bool{})
		f.must(err)
		b := newBuffer(follow.Position{Revision: 1}, time.Time{})
		f.must(b.add(f.Context(), batch))
		p, _ := b.take(true)
		records, _, err := decodeChanges(p.file, seal(p.file.name(), p.position, compressor.EncodeAll(p.contents, nil)), nil)
		f.must(err)
		base := f.source.at(3)
		clear(base.TTLs)
		if f.must(apply(base, records[2])); base.TTLs[-1] != 30 {
			f.Fatalf("got the leases %v", base.TTLs)
		}
	})
}

func TestStopIncludesEveryAcknowledgedWrite(t *testing.T) {
	simulate(t, func(f *fixture) {
		stop := f.start()
		f.source.write()
		f.must(stop())
		f.wantComplete()
	})
}
