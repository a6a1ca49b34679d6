// Package storetest is the conformance suite of the Store service. Run checks the contract in package store,
// in process or over the network.
//
// The store under test reads from a Log, a fake consensusd that commits whatever a test appends. Session
// writes commands directly to the Log, so a test can also produce sequences that no gateway would send.
package storetest
