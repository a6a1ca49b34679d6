package authn

import (
	"bytes"
	"context"
	"crypto/subtle"
	"strings"
	"sync"

	"golang.org/x/crypto/bcrypt"

	"github.com/quartet-kv/quartet/services/lib/auth"
)

// InitialPassword is the password with which a gateway enables auth before it accepts clients.
type InitialPassword struct {
	// Password is root's password, or empty. Source names the setting that gives it.
	Password, Source string
	// File is the unchanged content of the password's file, if it has one.
	File []byte
	// OnlyIfNew leaves auth disabled for existing data, whose clients have no password.
	OnlyIfNew bool
}

// ApplyInitial enables auth if p demands it, and warns if root has another password. It returns nil when clients may be
// served. During the wait it runs standBy, which responds to probes until its context ends.
func (g *Guard) ApplyInitial(ctx context.Context, p InitialPassword, standBy func(ctx context.Context, reason string)) error {
	if p.Password == "" {
		return nil
	}
	if strings.TrimSpace(p.Password) != p.Password {
		g.Log.Warn(p.Source + " begins or ends with white space, which counts as part of the password")
	}
	var standby sync.WaitGroup
	defer standby.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	standby.Go(func() {
		standBy(ctx, p.Source+" is set, and no store reports that auth has been enabled; enabling it needs a quorum and a store")
	})
	if p.OnlyIfNew {
		used, err := g.UsedWithoutAuth(ctx)
		if err != nil {
			return err
		}
		if used {
			g.Log.Warn(p.Source + " is ignored, because the cluster already has data; auth is not enabled, and every client has full access; " +
				"enable auth with etcdctl or --root-password-file, or remove the variable")
			return nil
		}
	}
	err := g.EnableOnce(ctx, p.Password, p.Source)
	if err == nil && g.Enabled() {
		g.compareInitial(p)
	}
	return err
}

// compareInitial warns if p is not root's password.
//
// Releases up to 0.5.0 have made a file's byte order mark or its UTF-16 bytes part of the password. If root has such a
// password, the gateway accepts the file's text too. The stored hash stays, because some clients may send these bytes.
func (g *Guard) compareInitial(p InitialPassword) {
	root := g.state.Load().User(auth.Root)
	undecoded := bytes.TrimRight(p.File, "\r\n")
	switch {
	case root == nil, bcrypt.CompareHashAndPassword(root.Password, []byte(p.Password)) == nil:
	case len(undecoded) > 0 && bcrypt.CompareHashAndPassword(root.Password, undecoded) == nil:
		g.misread.Store(&misreadPassword{text: []byte(p.Password), undecoded: undecoded, hash: root.Password})
		g.Log.Warn("root's password includes the encoding of the file of " + p.Source + "; only gateways with this file accept its text; " +
			"set the password again with `etcdctl user passwd root`")
	default:
		g.Log.Warn(p.Source + " is ignored, because root already has another password; " +
			"to change the password, run `etcdctl user passwd root` with the old one; otherwise set the current password there")
	}
}

// misreadPassword is the text of a password file, and the bytes from which root's hash was made.
type misreadPassword struct{ text, undecoded, hash []byte }

// hashedForm returns the bytes to compare with a user's hash. They differ from password only for root's misreadPassword.
func (g *Guard) hashedForm(u *auth.User, password string) []byte {
	m := g.misread.Load()
	if m != nil && bytes.Equal(u.Password, m.hash) && subtle.ConstantTimeCompare(m.text, []byte(password)) == 1 {
		return m.undecoded
	}
	return []byte(password)
}
