// Package fill finds a store that has everything and receives its state, for a
// store whose own is of no use: it is empty, or behind what the log still has, or
// of another epoch.
//
// Any member's store may be the source that holds at least what the own member's
// log no longer has, is of the same cluster and history, and is not being filled
// itself. The leader's is asked last: it has enough to do. Of the others the
// furthest is asked.
//
// A stream that breaks is taken up where it ended, as long as the source keeps
// the export; then another source is asked, from the beginning.
package fill
