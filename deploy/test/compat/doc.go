// Package compat tests that this build is compatible with release 0.1.0.
//
//	TestData                   opens data directories and a snapshot file that the release wrote
//	TestKillDuringConversion   kills a store while it converts such a directory to data format 2
//	TestCommandLine            checks its commands, flags, environment variables and configuration keys
//	TestHTTP                   checks its HTTP routes and metrics
//	TestRollingUpgrade         upgrades a cluster of the release under load, and downgrades a member
//	TestReleaseAndDataFormats  runs the release on directories that this build has left
//	TestProtocolWindow         checks which protocol versions may run in one cluster
//
// The first four tests need only the files in testdata. The last three build other programs, so
// they run only with QUARTET_TESTS=compat. The script .ci/compat checks exported Go names and
// protos.
//
// # Recording
//
// Each directory in testdata was recorded from the program of one commit, which the recorder
// builds from the Git history. The recorder needs GNU tar.
//
//	go test ./deploy/test/compat -run TestRecord -record=0.1.0 -commit=d592a2e
//
// The tests read every directory in testdata. After a release or a change of the data format,
// record a new directory and keep the old ones. Do not edit recorded files to make a test pass.
//
// # Clusters
//
// The tests start the processes themselves and do not use package harness. The harness derives its
// command lines from the present source, whereas these command lines must stay valid for 0.1.0.
package compat
