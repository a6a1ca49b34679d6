package rpc

import (
	"context"
	"errors"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/gatewayd/internal/listener"
)

// A stream keeps the credentials with which it was opened, although its client may have newer ones. These errors end such a
// stream. Their code makes clientv3 open another one.
var (
	ErrLogInAgain = status.Error(codes.Unavailable,
		"quartet: auth was enabled, the password has changed or the token was revoked; log in again")
	ErrCertificateWithdrawn = status.Error(codes.Unavailable,
		"quartet: the client certificate was revoked, has expired or has a CA that is no longer trusted; connect with another one")
)

// NeedsNewCredentials reports whether err is ErrLogInAgain or ErrCertificateWithdrawn.
func NeedsNewCredentials(err error) bool {
	return errors.Is(err, ErrLogInAgain) || errors.Is(err, ErrCertificateWithdrawn)
}

// CheckCertificate returns ErrCertificateWithdrawn if the port would no longer accept the certificate of the call ctx.
func CheckCertificate(ctx context.Context) error {
	if listener.Withdrawn(ctx).Err() != nil {
		return ErrCertificateWithdrawn
	}
	return nil
}
