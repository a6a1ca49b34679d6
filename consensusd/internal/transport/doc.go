// Package transport carries Raft messages between members. It guarantees only the order within one stream,
// because Raft retransmits lost messages.
//
// # Data flow
//
// The node and its appender call Send, which adds each message to a bounded outbox. There is one outbox
// and one sender goroutine for each peer and connection class. The sender writes the accumulated messages
// as one batch to a peerpb.Peer.Send stream. On the peer, the stream's handler passes the messages to
// Receiver.Receive.
//
// # Connection classes
//
// Each peer has two streams on separate connections. All append messages use the bulk stream, with or
// without entries, so that they stay in order. All other messages (heartbeats, votes and acknowledgements)
// use the control stream, where they never queue behind entries.
//
// # Invariants
//
//  1. Send never blocks.
//  2. An outbox holds at most outboxMessagesMax messages and outboxBytesMax bytes. Further messages are
//     dropped and the peer is reported as unreachable, which makes Raft probe the peer's log.
//  3. While no stream is open, messages are dropped immediately, so a returning peer receives no stale
//     messages.
//  4. The first message of each stream is a handshake without Raft messages. It shows the receiver that the
//     sender is running.
//  5. A message of another cluster, or for another member, ends the stream. So does a message from a removed
//     member, or from a member whose log ID has changed, and the error gives the sender the reason. A
//     message of another history (logid.History) also ends the stream, and so does a conflict that the
//     Receiver finds. Both ends report such a stream as a Dispute, and keep running.
//  6. An unknown sender is assumed to be a member. A member that was down does not know the members that
//     were added in the meantime, and Raft's safety does not depend on this check.
//  7. If a peer claims that this member was removed or has lost its log, the member first reads the peer's
//     status. It exits only if that status supports the claim and belongs to the member's history.
//
// # Goroutines
//
// Run owns the senders, two for each peer, and returns after they have all ended. The handlers belong to
// the gRPC server. They end with their stream or when Run returns.
package transport
