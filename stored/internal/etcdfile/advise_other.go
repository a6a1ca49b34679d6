//go:build !linux

package etcdfile

import "go.etcd.io/bbolt"

// adviseScan does nothing on this system.
func adviseScan(*bbolt.Tx) {}
