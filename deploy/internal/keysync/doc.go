// Package keysync compares the keys of a running cluster with another state, and writes the difference. It uses only
// etcd's API.
//
// Undo restores one prefix from a backup. Export, Import and Diff implement "quartet keys": Export saves keys as text,
// Import writes such keys to a cluster, and Diff shows what an import would change.
package keysync
