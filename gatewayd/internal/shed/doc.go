// Package shed decides when a gateway ends streams of clientv3, so that their clients open them at other gateways.
//
// A gateway cannot tell a client where to go. The client's next stream uses any of its endpoints, or any gateway behind
// its balancer. So a move helps only if this gateway has more than its share, and it is safe only if every endpoint can
// serve. Each round has these steps:
//
//  1. The gateway reports its state to all stores (shedder.go, package fleet).
//  2. It reads the states of the other gateways and checks the members (survey.go).
//  3. For each kind of stream, a policy without I/O computes how much may move (policy.go).
//  4. The service that has the streams ends those that fit the Quota and can resume (quota.go).
package shed
