// Package inproc connects generated gRPC clients and servers within one process, using function calls and
// channels instead of a network.
//
// A daemon registers its services on a Server in the same way as on a *grpc.Server. Other daemons reach it
// through a Fabric, which implements dial.Dialer. The same daemon code therefore runs in one process and
// in separate processes.
//
// # Differences from gRPC over a network
//
//  1. Messages are not serialized. The receiver gets a shallow copy, whose fields share memory with the
//     sender's message. Neither side may modify a message after it has been sent.
//  2. Flow control counts messages instead of bytes. Each direction of a stream buffers at most streamDepth
//     messages. SendMsg then blocks until the other side receives, the stream ends or its context ends.
//  3. If the other side waits in receive.Each, SendMsg calls the receiver's function with the sender's message,
//     and returns after that function.
//
// # Behavior that is the same
//
//  1. Every error is a gRPC status. An ended context is reported as Canceled or DeadlineExceeded.
//  2. The client receives all messages that a handler sent before it receives the handler's error.
//  3. After the handler has returned, SendMsg returns io.EOF.
//  4. Outgoing metadata arrives as incoming metadata.
//  5. A stopped Server fails new calls and open streams with Unavailable. A new Server can take over the
//     address, and existing clients then reach the new Server.
//  6. Each handler runs on a separate goroutine, which the Server owns. A call therefore returns when its
//     context ends, even if the handler does not.
package inproc
