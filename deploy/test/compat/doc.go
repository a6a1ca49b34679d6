// Package compat tests that this build is compatible with releases 0.1.0 to 0.9.0.
//
//	TestData                    opens data directories, snapshots and backups that the releases wrote
//	TestDataOfOtherModes        does so for the split mode and for "quartet up"
//	TestKillDuringConversion    kills a store while it converts a directory of 0.1.0 to data format 3
//	TestCommandLine             checks their commands, flags, environment variables and configuration keys
//	TestHTTP                    checks their HTTP routes and metrics
//	TestRollingUpgrade          upgrades a cluster of a release under load, and downgrades a member
//	TestUpgradeOfAKilledMember  upgrades a member that was killed with a full memtable
//	TestReleaseAndDataFormats   runs the releases on directories that this build has left
//	TestProtocolWindow          checks which protocol versions may run in one cluster
//
// TestCommandsOfProtocol3WaitForTheLastMember runs a member of 0.5.0 beside this build, with QUARTET_TESTS=long.
// token_key_test.go checks the key that signs tokens, in copies of a cluster and in an upgrade from 0.6.0.
// replace_key_test.go checks its replacement by root, also beside daemons of 0.7.0.
//
// The first five tests of the list need only the files in testdata. The next three build the oldest and the newest release. These
// three, TestDataOfOtherModes and TestCommandLine run only with QUARTET_TESTS=compat. QUARTET_TESTS=long runs
// the last test, and variants with the other releases and with more data, engines and modes.
// With -short, the tests open only the data of the newest release.
// The script .ci/compat checks exported Go names and protos.
//
// # Recording
//
// Each directory in testdata was recorded from the program of one commit, which the recorder
// builds from the Git history. The recorder needs GNU tar.
//
//	go test ./deploy/test/compat -run TestRecord -record=0.9.0 -commit=6cac1ed9
//
// The tests read every directory in testdata. After a release or a change of the data format,
// record a new directory and keep the old ones. Do not edit recorded files to make a test pass.
//
// # Clusters
//
// The tests start the processes themselves and do not use package harness. The harness derives its
// command lines from the present source, whereas these command lines must stay valid for every release.
package compat
