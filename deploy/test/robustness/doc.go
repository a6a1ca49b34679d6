// Package robustness shows that a cluster keeps etcd's promises whatever happens to its
// processes, its network and its disks, and whatever operators do meanwhile.
//
// Clients read, put and delete keys and ranges, alone and in transactions, and grant and
// revoke the leases of these keys, through every endpoint. They
// note when each call began, when it ended and what it said; others watch, and
// others hold leases. Faults come one after another, as a seed says (faults.go names
// them). Then what everybody noted is compared with the history that the cluster has in
// the end:
//
//   - There is an order of all calls in which etcd would have answered like that and
//     left that history, and every call took effect between its beginning and its end.
//     Porcupine finds it for each group of four keys and a lease (model.go). A write of
//     which the client does not know how it ended is where the history has it, or nowhere.
//   - The same is so of the whole store: no call sees or makes a revision that is older
//     than one that was seen before it began.
//   - Every acknowledged write is in the history once, at the revision that the
//     client was told; one that was refused is not, and every other one at most once.
//   - Every read, a serializable one and one of the past too, saw the state of the
//     revision that it named.
//   - Every watcher got the whole history, once, in order, one revision at a time,
//     with true previous values; progress never ran ahead.
//   - No lease ended before the time that its client was told, and none is left.
//   - The stores of all members hold the same.
//
// Some faults have a promise of their own: a slow disk costs its member the lead, a failed
// sync ends whoever asked for it, and a full disk refuses writes only as long as it is full.
//
// Each member, each gateway and NATS is on a machine of its own (package machines), so that
// networks and disks can do wrong. Processes meet lost and reordered packets as they
// do anywhere: TCP makes delay of them, and connections that hang or break. Where this is
// not allowed, the rest happens on the loopback.
//
// TestFaultsAreFound shows that the checks find what they are for: it builds the
// program with faults of services/planted.
//
//	go test ./deploy/test/robustness -duration 45s                      a short run, on split
//	go test ./deploy/test/robustness -v -timeout 0 -duration 1h -targets compact -seed 7
//	go test ./deploy/test/robustness -v -faults partition,leader        only these
//	go test ./deploy/test/robustness -v -clocks                         wall clocks that jump, too
//	go test ./deploy/test/robustness -v -endpoints host:port,host:port  what you disturb, until Ctrl-C
package robustness
