// Package daemons tests gatewayd and leased against the other real daemons, all in one process.
//
// These tests need settings or states that the acceptance tests cannot reach from outside a process. A test reaches a
// rare state by blocking or delaying single calls between the daemons. A test that waits for the daemons' timers runs
// in a synctest bubble, which also fails the test if a daemon leaks a goroutine.
//
// The package also tests the settings that protect a client port, on each route of a member and of a separate gateway,
// and the warning about an open peer port. The daemons of these tests take real flags.
package daemons
