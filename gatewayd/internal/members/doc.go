// Package members implements etcd's Cluster service.
//
// consensusd holds the membership. A member's client URLs are the URLs of the gateways that are bound to it, which
// each gateway registers under a lease (package identity). MemberList joins the two. An unreachable member without
// a gateway keeps its last known URLs, as in etcd, so that a health check of all listed endpoints reports it.
// A member that is down while all of its listed URLs work gets an unusable URL for the same purpose (down.go).
package members
