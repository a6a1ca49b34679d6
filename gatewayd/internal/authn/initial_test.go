package authn

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"golang.org/x/crypto/bcrypt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/services/lib/auth"
)

func TestInitialPasswordOfAClusterWithAuth(t *testing.T) {
	const utf16 = "\xff\xfea\x00\r\x00\n\x00"
	for _, tc := range []struct{ stored, file, warning, valid, invalid string }{
		{stored: "a", file: "\ufeffa\r\n", valid: "a", invalid: "\ufeffa"},
		{stored: "old", file: "a\n", warning: "is ignored", valid: "old", invalid: "a"},
		{stored: "\ufeffa", file: "\ufeffa\r\n", warning: "encoding", valid: "a \ufeffa", invalid: "b"},
		{stored: utf16, file: utf16, warning: "encoding", valid: "a", invalid: "b"},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := newMembers(true)
			m.first.Users[auth.Root].Password, _ = bcrypt.GenerateFromPassword([]byte(tc.stored), bcrypt.MinCost)
			g := m.gatewayAt(t, m, m)
			synctest.Wait()
			g.JWT = &JWT{method: jwt.SigningMethodHS256, signs: []byte("key")} // a simple token would need stores
			var log strings.Builder
			g.Log = slog.New(slog.NewTextHandler(&log, nil))
			err := g.ApplyInitial(t.Context(), InitialPassword{Password: "a", File: []byte(tc.file)}, func(context.Context, string) {})
			if err != nil || !strings.Contains(log.String(), tc.warning) || (log.Len() == 0) != (tc.warning == "") {
				t.Errorf("%q: %v, log: %s", tc, err, &log)
			}
			for password := range strings.FieldsSeq(tc.valid + " " + tc.invalid) {
				_, err := g.Authenticate(t.Context(), &pb.AuthenticateRequest{Name: auth.Root, Password: password})
				if (err != nil) != (password == tc.invalid) {
					t.Errorf("%q: a login with %q: %v", tc, password, err)
				}
			}
			got := g.hashedForm(m.first.Users["alice"], "a")
			if string(got) != "a" {
				t.Errorf("%q: another hash is compared with %q", tc, got)
			}
		})
	}
}

func TestWhiteSpaceAroundThePasswordIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newMembers(true).gateway(t)
		synctest.Wait()
		var log strings.Builder
		g.Log = slog.New(slog.NewTextHandler(&log, nil))
		err := g.ApplyInitial(t.Context(), InitialPassword{Password: "a "}, func(context.Context, string) {})
		if err != nil || !strings.Contains(log.String(), "white space") {
			t.Errorf("%v, log: %s", err, &log)
		}
	})
}

func TestPasswordThatIsNoTextChangesNothing(t *testing.T) {
	for _, password := range []string{"a\x00b\x00", "\xe4"} {
		synctest.Test(t, func(t *testing.T) {
			m := &members{first: auth.New(), roundTrip: time.Millisecond}
			m.now.Store(m.first)
			err := m.gatewayAt(t, m, m).enableStep(t.Context(), password, "the file")
			if err == nil || m.now.Load() != m.first {
				t.Errorf("%q: got %v", password, err)
			}
		})
	}
}
