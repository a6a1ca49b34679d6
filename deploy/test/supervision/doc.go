// Package supervision tests what a service manager sees of the program: its logs, its notifications, and its next
// start after a crash.
package supervision
