package backup

import (
	"bytes"
	"crypto/rand"
	"errors"
	"testing"
	"time"

	"filippo.io/age"

	"github.com/quartet-kv/quartet/deploy/internal/follow"
)

// newKey makes the next writer encrypt to a new key, and gives the readers only that key.
func (f *fixture) newKey() {
	//lint:ignore SA1019 Existing backups have X25519 keys.
	id, err := age.GenerateX25519Identity()
	f.must(err)
	f.identities = Identities{id}
	f.config.Recipients, err = NewRecipients([]age.Recipient{id.Recipient()})
	f.must(err)
}

func TestEncryptedChainIsResumedAndPrunedWithoutThePrivateKey(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.newKey()
		f.config.BaseInterval, f.config.Retention = 2*time.Second, 3*time.Second
		f.record(0)
		f.record(10)
		f.record(30)
		if r := f.wantComplete(); chainNumber(r.Chain) != 1 || r.FirstRevision == 1 {
			f.Fatalf("got %+v, want the pruned first chain", r)
		}
		f.newKey()
		for _, f.identities = range []Identities{f.identities, nil} {
			if _, _, err := f.restore(f.target, Point{AcceptEarlier: true}); !errors.Is(err, ErrEncrypted) {
				f.Fatalf("restore with %d wrong identities: %v", len(f.identities), err)
			}
		}
		for _, name := range []string{f.target.names(".base")[0], f.target.names(".changes")[1]} {
			f.target.files[name][len(f.target.files[name])-40]++
		}
		if v, err := Verify(f.Context(), f.target, nil, nil); err != nil || !v.Undecrypted || len(v.Problems) != 2 {
			f.Fatalf("verify without an identity: %+v, %v", v, err)
		}
	})
}

func TestNewKeyBeginsAChainAndNoKeyIsRefused(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.record(4)
		for chain := 2; chain <= 3; chain++ {
			f.newKey()
			f.record(4)
			if _, r := f.wantRestore(f.target, Point{}, f.source.revision()); chainNumber(r.Chain) != chain {
				f.Fatalf("restored from %s, want chain %d", r.Chain, chain)
			}
		}
		f.config.Recipients = Recipients{}
		f.wantError(f.start()(), "--encrypt-to")
		delete(f.target.files, writerName)
		f.wantError(f.start()(), "--encrypt-to")
	})
}

func TestEncryptedFileHidesContentsAndWitness(t *testing.T) {
	simulate(t, func(f *fixture) {
		f.newKey()
		secret := make([]byte, 32) // random bytes pass the compressor unchanged
		rand.Read(secret)
		data, err := sealData("name", follow.Position{Witness: secret}, "", secret, f.config.Recipients)
		f.must(err)
		var meta dataMeta
		_, err = unseal("name", data, &meta)
		if err != nil || bytes.Contains(data, secret) || bytes.Equal(meta.Witness, secret) {
			f.Fatalf("the file reveals the secret, or is unreadable: %v", err)
		}
	})
}
