// Package supervision tests the program as a service manager sees it: its logs, its readiness
// notifications, its restart after a crash, and its handling of TLS files and secrets.
package supervision
