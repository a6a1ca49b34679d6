// Package flow limits the memory that clients hold in a gateway.
//
//   - Budget is the one account for all clients. Each gRPC call and JSON request is a Call in it, from its headers until its
//     response has left. The Call covers the request, the watchers of a stream and the messages that the client has not read.
//     When the measured memory of the process nears its budget, work waits or is refused.
//   - A handler takes a Claim for each large response, and waits for room. That also applies without a memory budget.
//     With a budget, the Claim refuses a response for which the process has no memory left (budget.Allowance).
//   - The Budget always limits the requests that clients have not finished sending (unfinished.go).
//
// The Budget ends no healthy stream in favor of a new one.
//
// The Budget closes connections as a last resort, because gRPC and net/http cannot drop what they have buffered.
// The package admission has another job: it shares the cluster's capacity among complete requests, and closes nothing.
//
// # The waits of a request
//
// The tables list the waits in the order in which a request meets them. The client's own deadline ends every wait of a
// gRPC call. The request timeout is --request-timeout, by default 5 s plus two election timeouts. Each wait with that
// limit has all of it.
//
// Before the handler runs:
//
//	wait for                                  where                       limit
//	the first bytes, on a port without TLS    listener.Port               10,000 newer connections
//	the TLS handshake and classification      listener.Port               2 min
//	a gateway that has not started            listener.Port               30 s
//	the HTTP/2 handshake of gRPC              server.newGRPCServer        2 min
//	a stream, with --max-concurrent-streams   the client                  none
//	an HTTP/1 header                          server.newAPIServer         5 min; 30 s on other HTTP listeners
//	memory, for a stream, a lock or a login   Call.awaitAdmission         3 s to 1 min; 0.5 to 2 s for keep-alives
//	a turn, for a request above the window    Call.awaitRequest           5 min
//	the next stream of net/http's HTTP/2      http2Conn.awaitExcess       1 s without progress
//	HTTP/2 headers, a message or a body       gRPC, net/http              none; see unfinished.go for the memory
//	a turn and a slot, in the console         console.inSlots             2.5 s
//	the gRPC handler, for a JSON stream       AwaitHandler                none; 64 requests may be on their way
//	a body, on other HTTP listeners           server.withBodyDeadline     30 s
//	a connection that admission has paused    listener.Conn.Pause         that of the request that paused it
//	a leader, for clientv3's streams and      rpc.Edge.outwaitElection    3 election timeouts
//	logins that require one
//
// Authentication:
//
//	the gateway's first confirmation          authn.Guard.confirmed       3 s after the gateway's start
//	a quorum that confirms users and roles    authn.Guard.confirm         1 s; 250 ms for keep-alives, or without auth
//	then any store, if that fails             authn.Guard.askStore        the same again
//	a quorum or a store that the call needs   authn.Guard                 the request timeout
//	a turn to hash a password                 authn.Guard.costly          none
//
// A write:
//
//	room for a response with values           Claim.Wait                  5 min
//	admission, above 1 KiB                    kv.Server.commit            the request timeout
//	a leader and the first revision           rpc.Quorum.awaitFirst       the request timeout
//	the delay near the space quota            rpc.Proposals               100 ms
//	the session's window and the outcome      session.Session             the request timeout
//	the other gateways, after an auth change  authn                       55 ms; 550 ms after AuthEnable
//
// A read:
//
//	the read index                            rpc.ReadIndexes             the request timeout
//	admission of several keys                 kv.Server.admit             5 min
//	a cache that is behind the read index     cache                       10 ms, then a store serves the read
//	the store                                 rpc.Edge.WhileServable      none while a store can serve it; else 1 to 2 request timeouts
//	one of the connection's RangeStreams      kv.Server.streamChunks      5 min
//	memory for a RangeStream                  Call.ReadAhead              5 min
//	admission of a scan, or of each chunk     kv.Server.admit             5 min
//	the chunks of a scan                      kv.Server.scanChunks        the same as for the store
//	room for the response                     Claim.Wait                  5 min, then the read starts again
//
// Other calls:
//
//	a new watch stream, for the change feed   watch.Hub.awaitReady        3 s for clientv3, otherwise none
//	a stream's next request, for its client   Call.awaitReader            only without any room; the Budget closes stalled connections
//	a relayed stream, for window updates      listener.duplex             5 s for clientv3's watches, otherwise none
//	a new watcher, for memory                 countedStream.awaitWatcher  3 s to 1 min
//	a new watcher, for the first revision     rpc.Edge.FirstRevision      as for a read's store; 3 election timeouts without a leader
//	a watcher, for room for its events        watch.Hub.feedStarved       none; the Budget closes stalled connections
//	a revision that does not fit in memory    Call.ReadAhead              none; the Budget closes stalled connections
//	a resumed watcher, for its note           watch                       5 s
//	a keep-alive, for the primary lessor      lease.Renewer               the request timeout
//	a physical compaction                     kv.Server.compact           as for a read's store
//	Lock and Campaign                         locks                       none
//	Snapshot and hashes, for a current store  maintenance.Server.catchUp  the request timeout; no wait without a leader
//	the chunks of a snapshot                  maintenance                 none while the connection to the store lives
//	Hash and HashKV                           maintenance                 15 min
//	Status                                    maintenance                 1 s
//	Defragment                                rpc.Edge.Limit              the request timeout
//	leases, members, alarms and MoveLeader    rpc.Edge.Limit              the request timeout
//
// After the handler:
//
//	a slot to compress the response           cli.limitedCompressor       none
//	the client, which reads the response      gRPC, net/http              none; 5 s without progress while memory is short
//
// Without a quorum, writes and linearizable reads wait for a leader until the request timeout, as in etcd. A gateway that
// reaches no majority of the voters refuses those of clientv3 earlier, after at most 6 s (see rpc.Quorum), so that the client
// tries another endpoint. When a gateway stops, it ends streams, locks and the waits for admission and room at once. Other
// calls get 1 s.
package flow
