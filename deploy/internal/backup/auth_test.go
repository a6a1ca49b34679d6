package backup

import (
	"bytes"
	"context"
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

// The users change every few seconds, also during slow bases and while no writer runs. Every state of the target is one
// that the loss of the cluster could leave.
func TestUsersAreNeverOlderThanTheKeys(t *testing.T) {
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
			time.Sleep(2 * time.Minute)
			f.must(stop())
			refused := 0
			check := func(target *memoryTarget, point Point) {
				got, _, err := f.restore(target, point)
				if err != nil && !exportsAuth {
					f.wantError(err, "--accept-old-users")
					refused++
				} else if f.must(err); got.Auth < oldest[got.Rev] {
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
			if !exportsAuth && refused == 0 {
				f.Error("no restore fell between a change and its base")
			}
			f.wantAuth(f.target, Point{}, "196")
			if r := f.wantComplete(); len(f.target.names("")) != 2+r.Bases+int(r.Files) {
				f.Errorf("pruning left files outside %+v: %v", r, f.target.names(""))
			}
		})
	}
}

func TestChangesOfUsersNeedNoBase(t *testing.T) {
	simulate(t, func(f *fixture) {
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
				if i == 0 {
					f.wantAuth(target, Point{Revision: 7}, "second")
					continue
				}
				_, _, err = f.restore(target, Point{})
				f.wantError(err, name, "--accept-old-users")
				f.wantAuth(target, Point{AcceptOldUsers: true}, "")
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
