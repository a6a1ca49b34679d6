// Package guards tests the settings that protect a client port, on each route of a member and of a separate gateway.
// It also tests the warning about an open peer port. All daemons run in the test's process, and take real flags.
package guards
