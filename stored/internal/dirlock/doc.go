// Package dirlock locks a directory against other processes. It locks the directory itself, and
// creates no lock file.
package dirlock
