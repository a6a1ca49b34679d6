package authn

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/storepb"
	"github.com/quartet-kv/quartet/services/lib/auth"
	"github.com/quartet-kv/quartet/services/lib/clock"
	"github.com/quartet-kv/quartet/services/store"
)

const (
	// passwordBytesMax is the limit of bcrypt.
	passwordBytesMax = 72
	// enableLogInterval is the pause between two warnings of EnableOnce.
	enableLogInterval = 10 * time.Second
	// quorumPatience is how long UsedWithoutAuth waits for a read index before it reads a store again.
	quorumPatience = 5 * time.Second
)

// CheckPasswordLength returns an error if bcrypt cannot hash root's password.
func CheckPasswordLength(password string) error {
	if len(password) > passwordBytesMax {
		return fmt.Errorf("the password of root is longer than %d bytes", passwordBytesMax)
	}
	return nil
}

// everEnabled reports whether auth is or has been enabled. Disabling auth keeps the secret.
func everEnabled(s *auth.State) bool { return s != nil && (s.Enabled || len(s.Secret) > 0) }

// UsedWithoutAuth reports whether auth has never been enabled, although the cluster is not new. A cluster is new until
// it is restored or imported, or gets a key, or a user or role other than root. A cluster whose EnableOnce was
// interrupted is therefore still new.
//
// Only the proof that the cluster is new needs a quorum. UsedWithoutAuth fails only when ctx ends.
func (g *Guard) UsedWithoutAuth(ctx context.Context) (bool, error) {
	var floor store.Floor // any store may respond until a quorum has given a read index
	for {
		s, used, err := g.readUse(ctx, floor)
		if err == nil && (used || everEnabled(s) || floor.Index > 0) {
			return used && !everEnabled(s), nil
		}
		limited, cancel := context.WithTimeout(ctx, quorumPatience)
		at, _, err := g.Index.Wait(limited)
		cancel()
		if err == nil {
			floor = store.FloorAt(at, 0)
		}
		err = clock.Sleep(ctx, refreshPause)
		if err != nil {
			return false, err
		}
	}
}

// readUse returns the users and roles of a store that has reached floor, and whether that store shows a cluster that
// is not new. The copy cannot serve here, because it may be older than the revision.
func (g *Guard) readUse(ctx context.Context, floor store.Floor) (s *auth.State, used bool, err error) {
	ctx, cancel := g.Edge.Limit(ctx)
	defer cancel()
	result, err := g.Reader.Read(ctx, &storepb.ReadRequest{Kind: storepb.ReadRequest_AUTH}, floor)
	if err != nil {
		return nil, false, err
	}
	s, err = auth.Decode(result.Body)
	if err != nil {
		return nil, false, err
	}
	used = result.Revision > 1 || g.Edge.Epoch() > 1 || hasOthersThanRoot(s.Users) || hasOthersThanRoot(s.Roles)
	return s, used, nil
}

func hasOthersThanRoot[T *auth.User | *authpb.Role](byName map[string]T) bool {
	return len(byName) > 1 || (len(byName) == 1 && byName[auth.Root] == nil)
}

// EnableOnce creates the user root and enables auth, unless auth has ever been enabled. It needs no quorum if a
// store knows that. It fails only when ctx ends. Any number of gateways may call it at the same time.
// source names the setting that gave the password, for the log.
func (g *Guard) EnableOnce(ctx context.Context, rootPassword, source string) error {
	var enabling sync.WaitGroup
	defer enabling.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	enabling.Go(func() { // a step blocks without a quorum, while RunRounds refreshes the copy from a store
		for logged := time.Now(); ctx.Err() == nil; _ = clock.Sleep(ctx, refreshPause) {
			err := g.enableStep(ctx, rootPassword, source)
			if err != nil && ctx.Err() == nil && time.Since(logged) > enableLogInterval {
				g.Log.Warn("enabling auth failed; the gateway serves no clients and tries again", "err", err)
				logged = time.Now()
			}
		}
	})
	for !everEnabled(g.state.Load()) {
		if err := clock.Sleep(ctx, refreshPause); err != nil {
			return err
		}
	}
	if !g.Enabled() {
		g.Log.Warn("auth was disabled by an operator; " + source + " does not enable it again")
	}
	return nil
}

// enableStep proposes the next change that is missing. The caller is anonymous, so the stores refuse a change that
// arrives after another gateway has enabled auth.
func (g *Guard) enableStep(ctx context.Context, password, source string) error {
	s, err := g.current(ctx)
	switch {
	case err != nil, everEnabled(s):
	case !utf8.ValidString(password) || strings.ContainsRune(password, 0):
		err = errors.New(source + " is not text that a client can send; save the password as UTF-8")
	case s.Role(auth.Root) == nil:
		_, err = g.RoleAdd(ctx, &etcdserverpb.AuthRoleAddRequest{Name: auth.Root})
	case s.User(auth.Root) == nil:
		_, err = g.UserAdd(ctx, &etcdserverpb.AuthUserAddRequest{Name: auth.Root, Password: password})
	case !s.User(auth.Root).Role(auth.Root):
		_, err = g.UserGrantRole(ctx, &etcdserverpb.AuthUserGrantRoleRequest{User: auth.Root, Role: auth.Root})
	default:
		g.Log.Info("enabling auth because " + source + " is set")
		_, err = g.AuthEnable(ctx, &etcdserverpb.AuthEnableRequest{})
	}
	return err
}
