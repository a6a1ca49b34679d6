// Package supervision tests the program as a service manager sees it: its logs, its readiness
// notifications, and its restart after a crash.
package supervision
