// Package allinone runs several daemons in one process: a complete cluster ([NewUp]), or one member of a
// cluster of processes ([OpenMember]).
//
// The daemons are the same as in a split cluster. Each daemon receives addresses and a Dialer. Here the
// Dialer turns a call to an address of the same process into a function call, and uses gRPC for all
// other addresses.
//
//   - In a complete cluster, every daemon has its own in-process address, and the change feed is in
//     memory. Only the gateways listen on the network.
//   - In a member, consensusd, stored and leased share the member's peer address. They call each other
//     in-process, and serve the other members on the peer listeners. The gateway reads the change feed
//     directly from the local store.
//
// Both start their daemons in stages (consensusd, stored, leased, gatewayd) and stop them in reverse order.
// The run function owns the daemons' goroutines and returns when all of them have stopped.
//
// [AddMemberFlags] and [AddUpFlags] bind the options of the two commands to the daemons' configurations.
// [Memory] divides one memory budget among the daemons. [CheckMember] runs a member's startup checks
// without starting it.
package allinone
