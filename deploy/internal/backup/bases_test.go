package backup

import (
	"errors"
	"fmt"
	"testing"
	"time"
)

func TestChainSurvivesCompactionsDuringItsFirstUpload(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.target.baseDelay = 10 * time.Second
		stop := f.start()
		for range 15 {
			previous := f.source.revision()
			f.load(4)
			f.source.with(func() { f.source.compacted = previous })
		}
		f.must(stop())
		if r := f.wantComplete(); r.FirstRevision != 1 {
			f.Fatalf("got %+v, want a range from revision 1", r)
		}
	})
}

func TestChainCountsOnlyAfterItsFirstUpload(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.target.baseDelay = time.Minute
		stop := f.start()
		f.load(40)
		if f.metric("lag_seconds") < 10 || f.metric("revision") != 0 || f.writer.Health() == nil {
			f.Fatalf("the writer reports revision %v and a lag of %v without a base", f.metric("revision"), f.metric("lag_seconds"))
		}
		f.must(stop())
		if _, _, err := List(f.Context(), f.target); !errors.Is(err, ErrNoBackup) {
			f.Fatalf("got %v, want %v", err, ErrNoBackup)
		}
		f.target.baseDelay = 0
		f.record(4)
		f.wantComplete()
	})
}

func TestEmptiedTargetGetsANewBase(t *testing.T) {
	simulate(t, func(f *fixture) {
		stop := f.start()
		f.load(4)
		f.target.with(func() { clear(f.target.files) })
		f.load(4)
		time.Sleep(authPollInterval)
		f.load(4)
		f.must(stop())
		f.wantRestore(f.target, Point{}, f.source.revision())
	})
}

func TestSteadyChangesOfUsersBackOff(t *testing.T) {
	for _, restarts := range []bool{false, true} {
		simulate(t, func(f *fixture) {
			stop := f.start()
			for i := range 20 {
				f.source.with(func() { f.source.auth = fmt.Sprint(i) })
				if restarts {
					f.must(stop())
					stop = f.start()
				}
				time.Sleep(15 * time.Second)
			}
			time.Sleep(3 * time.Minute)
			f.must(stop())
			got, _ := f.wantRestore(f.target, Point{}, f.source.revision())
			bases := f.wantComplete().Bases
			// The first base is followed by bases after 0, 1, 3 and 7 minutes.
			if bases != 5 || got.Auth != "19" {
				f.Errorf("restarts %t: %d bases and the users %q, want 5 bases and the last users", restarts, bases, got.Auth)
			}
		})
	}
}

func TestPauseForChangedUsersIsBounded(t *testing.T) {
	now := time.Now()
	bases := []baseFile{{time: now}, {time: now}}
	if authPause(bases, now) != 0 {
		t.Error("a base with unchanged users causes a pause")
	}
	for end := now.Add(7 * 24 * time.Hour); now.Before(end) && len(bases) < 1000; now = now.Add(authPause(bases, now)) {
		bases = append(bases, baseFile{time: now, auth: fmt.Sprint(len(bases))})
		if authPause(bases, now) > 4*time.Hour || authPause(bases, now.AddDate(-1, 0, 0)) > 4*time.Hour {
			t.Fatalf("the pause after %d bases exceeds 4 hours", len(bases))
		}
	}
	t.Logf("a week of steady changes took %d bases", len(bases)-2)
	if len(bases)-2 > 70 {
		t.Error("the manual allows for only 70 bases")
	}
	now = now.Add(24 * time.Hour)
	bases = append(bases, baseFile{time: now})
	if authPause(bases, now) != time.Minute {
		t.Errorf("after a quiet day, the pause is %v", authPause(bases, now))
	}
}

func TestEnablingAuthAndRestartingWithAuthSkipThePause(t *testing.T) {
	simulate(t, func(f *fixture) {
		stop := f.start()
		for _, step := range []struct {
			auth, want string
			restart    bool
		}{
			{auth: "1,enabled=false", want: "1,enabled=false"},
			{auth: "2,enabled=false", want: "1,enabled=false"},
			{auth: "2,enabled=true", want: "2,enabled=true"},
			{auth: "3,enabled=true", want: "2,enabled=true"},
			{auth: "3,enabled=true", want: "3,enabled=true", restart: true},
		} {
			f.source.with(func() { f.source.auth = step.auth })
			if step.restart {
				f.must(stop())
				stop = f.start()
			}
			time.Sleep(15 * time.Second)
			got, _ := f.wantRestore(f.target, Point{}, f.source.revision())
			if got.Auth != step.want {
				f.Errorf("after %+v, a restore has the users %q", step, got.Auth)
			}
		}
		f.must(stop())
	})
}
