// Package members implements etcd's Cluster service.
//
// consensusd holds the membership. A member's client URLs are the URLs of the gateways that are bound to it. Clients
// take them for the cluster's configuration, so a gateway that stops must not vanish at once. MemberList lists, in
// this order:
//
//  1. The URLs of the running gateways, which are registered under leases (package identity).
//  2. The URLs that stopped gateways have announced to the membership (client_urls.go). Those of the gateway inside a
//     member stay as long as the member, as in etcd. The leader drops those of a separate gateway after some minutes.
//  3. An unusable URL if the member is down although its other URLs work, so that a health check of all listed
//     endpoints fails (down.go).
package members
