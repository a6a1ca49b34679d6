package enginetest

// ReleaseWaitMax lets a test shorten the wait for a planted leak.
var ReleaseWaitMax = &releaseWaitMax
