// Package machines simulates several machines on one, for tests. It provides hosts, a network between
// them, and disks. All packets and all disk writes pass through the test process, which can drop, delay
// or reject them.
//
//	InOwnNamespaces  reruns a test in new namespaces, where it has the necessary privileges
//	Network          hosts and the links between them; each direction is controlled separately
//	Disk             a directory that can be made full, slow or failing
//
// A Host is a network namespace that is connected through a TUN device. The package reads each packet
// from the sender's device and writes it to the receiver's device, so delay and loss need no kernel
// module. Servers use real TCP on a real interface. Lost, late and reordered packets therefore have the
// same effects as between machines: latency, and connections that break or hang.
//
// A Disk is a FUSE file system on top of another directory. Its faults also affect memory-mapped files,
// when their pages are written back.
//
// The package requires Linux, and either root or the permission to create user namespaces.
package machines
