// Package split runs a cluster on one machine with each daemon in a separate process, so that a user or a
// test can kill and pause single daemons. It implements "quartet up --split".
//
// Each process is the current program, started with a daemon's command line. The first start chooses free
// ports and records them in processes.tsv. Later starts reuse these ports, because the membership contains
// the addresses. The file also lists the PID and the full command line of each process, so that a user can
// restart the process manually.
//
// The supervisor does not restart a process that exits. On shutdown, it asks the processes to stop in the
// reverse order of their start, and kills those that are still running after a grace period. On Linux, the
// kernel also kills the processes if the supervisor dies.
package split
