package objects

import (
	"crypto/x509"
	"encoding/pem"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
)

func TestBundleOfTheImageIsTrustedIfPresent(t *testing.T) {
	server := httptest.NewTLSServer(nil)
	defer server.Close()
	bundle := filepath.Join(t.TempDir(), "bundle")
	trusted := func() bool {
		roots, err := rootCAs(bundle)
		if err != nil {
			t.Fatal(err)
		}
		_, err = server.Certificate().Verify(x509.VerifyOptions{Roots: roots})
		return err == nil
	}
	if trusted() {
		t.Error("the server is trusted without the bundle")
	}
	if err := os.WriteFile(bundle, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	if !trusted() {
		t.Error("the server is not trusted although the bundle has its CA")
	}
}
