// Package receive passes the messages of a gRPC stream to a function.
//
// Over a network, the function runs on the goroutine that calls Each. Within one process (package inproc), it
// usually runs on the goroutine of the sender, inside the sender's Send call. That saves one goroutine hand-off
// for each message.
//
// # Guarantees of both transports
//
//  1. The function receives the messages in order, one at a time.
//  2. After the function has returned an error, it is not called again, and Each returns that error.
//  3. Otherwise Each returns the error that Recv would return, including io.EOF. The function first receives
//     all messages that were sent before the stream ended in an orderly way.
//  4. The function is not running when Each returns.
//
// # Rules for callers
//
//  1. The function must not modify the message.
//  2. The function can delay the sender, so each of its waits must end when the stream's context ends.
//  3. A sender must not hold a lock during Send that the function needs. If the function sends a response, the
//     same applies to the function that receives the response.
package receive

import (
	"context"

	"google.golang.org/protobuf/proto"
)

// Stream is the receiving end of a generated client or server stream.
type Stream[M proto.Message] interface {
	Recv() (M, error)
	Context() context.Context
}

// Direct is implemented by the context of a stream whose sender can call the receiver's function. Generated
// code hides the type of a stream, but not the type of its context. A derived context is not Direct.
type Direct interface {
	context.Context
	// Each has the guarantees of the package's function Each.
	Each(handle func(proto.Message) error) error
}

// Each calls handle for each message of the stream. It returns when handle fails or the stream ends.
func Each[M proto.Message](stream Stream[M], handle func(M) error) error {
	if direct, ok := stream.Context().(Direct); ok {
		return direct.Each(func(m proto.Message) error { return handle(m.(M)) })
	}
	for {
		m, err := stream.Recv()
		if err != nil {
			return err
		}
		if err := handle(m); err != nil {
			return err
		}
	}
}
