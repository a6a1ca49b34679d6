//go:build !linux

package listener

import "net"

// queuedBytes returns 0, because only Linux is asked for the size of a send queue.
func queuedBytes(net.Conn) int64 { return 0 }

// LimitQueue does nothing, because only Linux counts a send queue against the memory of a container.
func LimitQueue(net.Conn, int) {}

// FixReceiveQueue does nothing, like LimitQueue.
func FixReceiveQueue(net.Conn, int) {}
