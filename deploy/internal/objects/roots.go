package objects

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"

	"github.com/quartet-kv/quartet/services/lib/trust"
)

// imageCAs holds the public CAs in Quartet's container image. The file is outside Go's search path, so that a member
// without a CA file does not accept clients and peers with publicly issued certificates.
const imageCAs = "/usr/share/quartet/ca-certificates.crt"

// rootCAs returns the system's CAs, those in bundle if that file exists, and those in SSL_CERT_FILE.
func rootCAs(bundle string) (*x509.CertPool, error) {
	roots, err := x509.SystemCertPool()
	if err != nil {
		roots = x509.NewCertPool()
	}
	if err := addCAs(roots, bundle); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	// Go ignores SSL_CERT_FILE on macOS, and the S3 client ignores a file that it cannot use.
	if file := os.Getenv("SSL_CERT_FILE"); file != "" {
		if err := addCAs(roots, file); err != nil {
			return nil, errors.New("SSL_CERT_FILE: " + err.Error()) // fs.ErrNotExist would mean a missing object
		}
	}
	file := os.Getenv("AWS_CA_BUNDLE")
	if file != os.Getenv("SSL_CERT_FILE") {
		trust.Warn(slog.Default(), file, errors.New("AWS_CA_BUNDLE is not read; set SSL_CERT_FILE"))
	}
	return roots, nil
}

func addCAs(roots *x509.CertPool, file string) error {
	content, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	err = trust.CheckPEM(file)
	if !roots.AppendCertsFromPEM(content) {
		return errors.Join(fmt.Errorf("%s contains no PEM certificate", file), err)
	}
	trust.Warn(slog.Default(), file, err)
	return nil
}
