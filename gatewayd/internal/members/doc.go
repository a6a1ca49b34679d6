// Package members is etcd's Cluster service, and the choice of the member that
// a gateway speaks for.
//
// Membership lives in consensusd; where clients reach a member is what the
// gateways that speak for it have put into the stores, under a lease. A
// list joins the two, and gives a dead member what it had last.
package members
