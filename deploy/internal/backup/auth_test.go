package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/prometheus/client_golang/prometheus"
)

func (f *fixture) setAuth(auth string) { f.source.with(func() { f.source.auth = auth }) }

func (f *fixture) wantAuth(target *memoryTarget, point Point, want string) {
	f.Helper()
	got, _, err := f.restore(target, point)
	if f.must(err); got.Auth != want {
		f.Fatalf("%s has the users %q, want %q", point, got.Auth, want)
	}
}

// The users change every few seconds, also during slow downloads and while no writer runs. Every state of the target is
// one that the loss of the cluster could leave.
func TestUsersAreNeverOlderThanTheKeys(t *testing.T) {
	if testing.Short() {
		t.Skip("restores every state of a long backup")
	}
	for _, exportsAuth := range []bool{true, false} {
		simulate(t, func(f *fixture) {
			var states []map[string][]byte
			f.target.states = &states
			f.source.exportsAuth, f.source.snapshotDelay = exportsAuth, 12*time.Second
			f.config.FlushInterval, f.config.BaseInterval, f.config.Retention = 3*time.Second, 70*time.Second, 30*time.Second
			const second = "%03d" // the users are named after the second of their change
			oldest := map[int64]string{}
			stop := f.start()
			for i := range 200 {
				switch i {
				case 100:
					f.must(stop())
				case 130:
					stop = f.start()
				}
				if i%4 == 0 {
					f.setAuth(fmt.Sprintf(second, i))
				}
				f.source.write()
				if i > 11 {
					oldest[f.source.revision()] = fmt.Sprintf(second, (i-11)/4*4)
				}
				time.Sleep(time.Second)
			}
			time.Sleep(3 * time.Minute)
			f.must(stop())
			check := func(target *memoryTarget, point Point) {
				got, _, err := f.restore(target, point)
				if f.must(err); got.Auth < oldest[got.Rev] {
					f.Fatalf("revision %d has the users %q, want at least %q", got.Rev, got.Auth, oldest[got.Rev])
				}
			}
			for i, files := range states {
				target := &memoryTarget{files: files}
				if len(target.names(".base")) == 0 {
					continue
				}
				check(target, Point{})
				if i%20 == 0 {
					r := f.wantIntact(target)[0]
					for revision := r.FirstRevision; revision <= r.LastRevision; revision += 3 {
						check(target, Point{Revision: revision})
					}
				}
			}
			f.wantAuth(f.target, Point{}, "196")
			if r := f.wantComplete(); len(f.target.names("")) != 2+r.Bases+int(r.Files) {
				f.Errorf("pruning left files outside %+v: %v", r, f.target.names(""))
			}
		})
	}
}

func TestStopSavesTheUsersOfEtcd(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.source.snapshotDelay = 3 * time.Second
		stop := f.start()
		f.load(20)
		f.setAuth("just before the stop")
		f.must(stop())
		f.wantAuth(f.target, Point{}, "just before the stop")
	})
}

// Each download takes longer than the interval of the checks and than the lock's timeout, and the users never rest.
func TestLargeEtcdWithChangingUsers(t *testing.T) {
	testLargeEtcd(t, 100, 170) // the revisions of one download fill several batches
	testLargeEtcd(t, 20, 110)  // one batch has revisions from before and long after a check
}

// testLargeEtcd writes rate revisions a second for 300 seconds. The backup must hold those of the second named by reached.
func testLargeEtcd(t *testing.T, rate int64, reached int) {
	simulate(t, func(f *fixture) {
		const download = time.Minute
		stop := f.start()
		f.source.with(func() { f.source.snapshotDelay = download })
		var earlier int64
		for i := range 300 {
			f.setAuth(fmt.Sprintf("%03d", i))
			for range rate {
				f.source.write()
			}
			if time.Sleep(time.Second); i == reached {
				earlier = f.source.revision()
			}
		}
		second := NewWriter(f.config, f.source, f.target, slog.New(slog.DiscardHandler), prometheus.NewRegistry())
		if err := second.Run(f.Context()); !errors.Is(err, ErrOtherWriter) {
			f.Errorf("a second writer returned %v", err)
		}
		if f.writer.Health() == nil {
			f.Error("the backup hides its lag")
		}
		f.must(stop()) // during a download
		got, _, err := f.restore(f.target, Point{})
		if f.must(err); got.Rev < earlier || got.Auth < fmt.Sprintf("%03d", (got.Rev-2)/rate-10) {
			f.Errorf("restored revision %d with the users %q; want at least revision %d", got.Rev, got.Auth, earlier)
		}
		if ranges := f.wantIntact(f.target); ranges[0].Bases != 1 {
			f.Errorf("the backup took %d bases", ranges[0].Bases)
		}
	})
}

func TestChangesOfUsersNeedNoBase(t *testing.T) {
	simulate(t, func(f *fixture) {
		//lint:ignore SA1019 Existing backups have X25519 keys.
		identity, err := age.GenerateX25519Identity()
		f.must(err)
		f.identities = Identities{identity}
		f.config.Recipients, err = NewRecipients([]age.Recipient{identity.Recipient()})
		f.must(err)
		f.source.exportsAuth, f.source.auth = true, "secret-1"
		stop := f.start()
		points := map[Point]string{}
		for i := range 5 {
			auth := fmt.Sprint("secret-", i%2) // a version of etcd 3.4 can return
			f.setAuth(auth)
			time.Sleep(authCheckInterval + time.Second)
			points[Point{Time: time.Now()}] = auth
			f.load(2)
			points[Point{Revision: f.source.revision() - 1}] = auth
			points[Point{Time: time.Now().Add(-1)}] = auth
		}
		time.Sleep(time.Second)
		f.setAuth("just before the stop")
		f.must(stop())
		points[Point{}] = "just before the stop"
		for point, auth := range points {
			f.wantAuth(f.target, point, auth)
		}
		if bases := f.wantComplete().Bases; bases != 1 {
			f.Errorf("the backup took %d bases", bases)
		}
		for name, data := range f.target.files {
			if bytes.Contains(data, []byte("secret-")) {
				f.Errorf("%s is not encrypted", name)
			}
		}
	})
}

func TestDamagedAuthFileRevivesNoUsers(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.source.exportsAuth = true
		f.record(4)
		f.setAuth("first")
		f.record(4)
		f.setAuth("second")
		f.record(0)
		files := f.target.names(".auth")
		for kind, corrupt := range corruptions {
			for i, name := range files {
				target := f.target.clone()
				corrupt(target.files, name)
				v, err := Verify(f.Context(), target, nil, nil)
				if f.must(err); len(v.Problems) != 1 || !strings.HasPrefix(v.Problems[0].Error(), name) {
					f.Errorf("%s is %s: verify found %v", name, kind, v.Problems)
				}
				point, earlier := Point{}, "first"
				if i == 0 {
					f.wantAuth(target, Point{}, "second")
					point, earlier = Point{Revision: 7}, ""
				}
				_, _, err = f.restore(target, point)
				f.wantError(err, name, "--accept-earlier")
				point.AcceptEarlier = true
				f.wantAuth(target, point, earlier)
			}
		}
		corruptions["flipped"](f.target.files, files[1])
		f.record(4)
		f.wantAuth(f.target, Point{}, "second")
	})
}

// replacedSource is lost and restarts empty between a batch of the stream and the check of the users.
type replacedSource struct{ *fakeSource }

func (s replacedSource) PasswordVersion(ctx context.Context) (string, bool, error) {
	if s.revision() == 5 {
		s.restoreTo(1)
		s.with(func() { s.auth = "" })
	}
	return s.fakeSource.PasswordVersion(ctx)
}

func TestUsersOfAnotherClusterStayOutOfTheChain(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.source.exportsAuth, f.source.auth = true, "protected"
		f.record(4)
		w := NewWriter(f.config, replacedSource{f.source}, f.target, slog.New(slog.DiscardHandler), prometheus.NewRegistry())
		ctx, cancel := context.WithTimeout(f.Context(), time.Minute)
		defer cancel()
		f.must(w.Run(ctx))
		f.wantAuth(f.target, Point{Chain: "1"}, "protected")
	})
}

// Releases up to 0.9.0 saved changed users only in a base.
func TestCorruptBaseWithoutAuthFilesRevivesNoUsers(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.config.BaseInterval = 3 * time.Second
		stop := f.start()
		f.setAuth("changed")
		f.load(18)
		before := f.target.clone() // the writer has not yet noticed the change
		f.must(stop())
		base := before.names(".base")[1]
		corruptions["flipped"](before.files, base)
		_, _, err := f.restore(before, Point{})
		f.wantError(err, base, "--accept-earlier")
		f.wantAuth(before, Point{AcceptEarlier: true}, "")
	})
}
