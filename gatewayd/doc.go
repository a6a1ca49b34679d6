// Package gatewayd serves the etcd v3 API for a Quartet cluster. A gateway has no durable state, so gateways can
// be added or killed at any time.
//
// This package holds the configuration, the wiring and Run. wiring.go constructs the components from the internal
// packages and connects them.
//
// # Lifecycle
//
// New opens the listeners and contacts no other daemon. Run starts the cluster directory and waits for a member to
// bind to. Until then, client connections wait unaccepted, so clients with several endpoints use the others.
// Run then starts three stages at once:
//
//  1. The backend clients (session, read indexer, store reader, lease renewer), the quorum and leader trackers,
//     and the refresh of users and roles.
//  2. The change feed, the member binding, the registration, the rollback check, the cache and the console's sampler.
//  3. The watch hub, the gRPC and HTTP servers, the health monitor, and the exchange with the other gateways.
//
// When Run's context ends or a component fails, the stages stop in reverse order and the directory stops last.
// Streams end at once, so that their clients fail over. Other calls get a short grace period. The gateway then
// deregisters and closes its session in the log.
package gatewayd
