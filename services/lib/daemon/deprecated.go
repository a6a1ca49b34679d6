package daemon

// SpareForWrites does nothing.
//
// Deprecated: daemons no longer change GOMAXPROCS or the garbage collector's settings while they run.
func SpareForWrites() {}

// SpareForReads does nothing.
//
// Deprecated: daemons no longer change GOMAXPROCS or the garbage collector's settings while they run.
func SpareForReads() {}
