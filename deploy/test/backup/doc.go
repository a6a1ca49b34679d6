// Package backup tests "quartet backup" through the real program, with Quartet, etcd 3.4 and etcd 3.7 as sources.
//
// A test writes a random history to a source. The model of that history is the list of the source's keys at
// every revision, which the test reads with Range. The backup uses Watch and Snapshot, so the two share no code.
// The test then restores revisions, starts a member on each result, and compares the member with the model.
//
// A few small cases are in the group "slow", and the others in "release". The group "etcd" adds etcd as a source:
//
//	QUARTET_TESTS=slow,release,etcd go test ./deploy/test/backup -parallel 8
//
// Every test logs its seed, and -seed=N repeats the test's requests and kills. The moments at which leases
// expire and at which the backup writes its files depend on the clock. A history gets further rounds until the
// backup has taken three bases, so its length can differ too.
package backup
