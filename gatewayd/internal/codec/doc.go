// Package codec lets encoded messages pass through the gRPC server without being decoded and encoded again.
//
// A store needs a client's request in encoded form, and returns an encoded response that lacks only the header.
// Re-encoding both would cost more than the rest of the gateway's work on the call. Codec therefore supports two
// types in addition to protobuf messages:
//
//   - Request holds a decoded message and the bytes that it was decoded from. The message's byte fields share
//     memory with those bytes, so neither may be modified.
//   - Encoded is any response that already consists of buffers. Response is an Encoded whose byte strings are
//     concatenated on the wire.
//
// Handlers that take a Request are registered through Unary and Stream instead of the generated code. Clients see
// no difference.
package codec
