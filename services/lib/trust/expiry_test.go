package trust_test

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/services/lib/certs"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

func TestExpiriesFollowARenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "certs")
		info := transport.TLSInfo{ClientCertFile: filepath.Join(dir, "a.crt"), TrustedCAFile: filepath.Join(dir, "ca.crt")}
		trust.Track(info)
		for range 2 {
			authority, err := certs.Open(dir)
			must(t, err)
			end := time.Now().AddDate(100, 0, 0)
			time.Sleep(time.Hour)
			_, err = authority.Issue(certs.Request{File: "a"})
			must(t, err)
			got := trust.Expiries()
			if got[info.ClientCertFile] != end.Unix() || got[info.TrustedCAFile] != end.Unix() {
				t.Errorf("the expiries are %v, want %d", got, end.Unix())
			}
			time.Sleep(time.Until(end) + time.Second)
			_, err = authority.Issue(certs.Request{File: "a"})
			if err == nil {
				t.Error("an expired CA has issued a certificate")
			}
			must(t, os.RemoveAll(dir))
			got = trust.Expiries()
			if got[info.ClientCertFile] != 0 {
				t.Errorf("the expiries include a missing file: %v", got)
			}
		}
	})
}
