// Package daemon runs a Service as a process. It provides the command line, logging, metrics, tracing, the
// gRPC server with TLS and health checks, signal handling, and notifications to systemd.
//
// # Life cycle
//
//  1. Command parses the flags. It takes missing flags from the variables QUARTET_<NAME>_<FLAG>, and then
//     from the configuration file (see package settings).
//  2. It validates the configuration and reports all errors together, before anything is opened.
//  3. It builds the Service, opens the listener, registers the gRPC services, and calls the Service's Run.
//  4. SIGTERM or SIGINT cancels Run's context. The gRPC server stops after Run has returned.
//
// Run blocks, and cancelling its context is the only way to stop it. A Service stops its parts in the
// reverse order of their start (see RunStages). The first error ends the process with exit status 1, so a
// daemon never continues in a partly failed state.
//
// The same Service runs in every deployment mode. Command gives it a separate process, and deploy/internal/allinone
// runs several Services in one process on an inproc.Fabric.
//
// The TLS handshake and the role checks are implemented in services/internal/mtls, and etcd's log formats
// in services/internal/etcdlog.
package daemon
