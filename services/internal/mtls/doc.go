// Package mtls authenticates and authorizes the connections between daemons. Package daemon is its
// public interface.
//
// A connection passes these checks, in order:
//
//  1. The TLS handshake (listener.go) verifies the caller's certificate against the trusted CA and the
//     revocation list, and refuses a user's certificate (users.go). Unless the check is disabled, the
//     certificate must also cover the caller's address, as etcd requires of peers (san.go).
//  2. Each call (roles.go) must come from a compatible protocol version. If the server checks roles, an
//     organizational unit of the caller's certificate must also name a role that may call the method.
//
// The handshake runs on the gRPC server's goroutine for that connection, so a slow caller does not delay
// Accept. The package starts no goroutines.
package mtls
