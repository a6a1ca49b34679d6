// Package load finds the busiest prefixes, keys, users and clients of a cluster.
//
//  1. The Meter (meter.go) counts every request and watch response, and keeps a bounded sample of them (sample.go).
//  2. Every period, the sample goes to all stores in the gateway's report (period.go, package fleet).
//  3. For a query, the Server reads the recent samples of all gateways, and groups them (report.go, prefixes.go).
//
// A table of counters would cost a lookup for each level of each key. With samples, most requests cost one random
// number, and the grouping runs only when somebody asks. A sample also links a client to its user and its keys.
//
// With samples, the standard error is up to 3 % for a row with half of a gateway's load, and 28 % for a hundredth.
package load
