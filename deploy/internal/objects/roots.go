package objects

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"os"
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
	return roots, nil
}

func addCAs(roots *x509.CertPool, file string) error {
	pem, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	if !roots.AppendCertsFromPEM(pem) {
		return fmt.Errorf("%s contains no PEM certificate", file)
	}
	return nil
}
