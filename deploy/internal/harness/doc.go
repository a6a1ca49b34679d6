// Package harness starts a cluster of Quartet, in any deployment mode, or of etcd. All clusters have the
// same type, so that a test or a benchmark runs unchanged on each of them.
//
// # Guarantees
//
// Start returns a cluster that serves a linearizable read on every endpoint, or an error that includes the
// last log lines of every process. A cluster has its own directory and, by default, uses free ports on the
// loopback interface. Close stops all processes. On Linux, the kernel also kills them if the test binary dies.
//
// # Kinds
//
//	up       one "quartet up" process that contains the whole cluster
//	compact  one "quartet member" process per member
//	split    "quartet up --split": one process per daemon, and NATS
//	etcd37   etcd 3.7.4, built from deploy/test/etcd37; one process per member
//	etcd34   the etcd on the PATH (Debian's 3.4); one process per member
//	running  an existing cluster at Options.Endpoints; the harness controls no processes
//
// The daemons of a split cluster use TLS only if Options.Args contains "--tls". Without TLS, a test can call a
// daemon or intercept its traffic, and a benchmark measures the same for every release.
//
// The servers never run in the caller's process. Their resource usage can therefore be read from /proc
// without including the client's.
//
// # Processes
//
// Kill, Pause, Resume and Restart identify a process by its name. The names are quartet for the kind up,
// and m1, m2 and so on for compact and etcd. In a split cluster, the supervisor is named quartet, and its
// children have the names in processes.tsv, such as consensusd-1, gatewayd-1 and nats. Restart starts a
// daemon of a split cluster with its recorded command line, as an operator would. The new process is a
// child of the harness.
//
// Spawn starts a single process outside any cluster.
//
// # Invariants
//
//  1. Every wait takes a context and also has a timeout (readyWithin, exitWithin).
//  2. Readiness is always observed, through the ready message or a linearizable read. The harness never
//     assumes it after a fixed delay.
//  3. No process outlives Close.
//  4. The goroutine that starts a process stays locked to its thread until the process exits. This is necessary
//     because Linux sends the parent-death signal when the forking thread exits, not the forking process.
package harness
