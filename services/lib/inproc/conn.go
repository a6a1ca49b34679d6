package inproc

import (
	"context"
	"errors"
	"reflect"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// conn finds its Server anew for each call, so that it outlives a Server.
type conn struct {
	lookup func() (*Server, error)
}

// Invoke runs a unary handler on a goroutine of the Server's, so that the call ends with its
// context whatever the handler waits for.
func (c conn) Invoke(ctx context.Context, method string, args, reply any, _ ...grpc.CallOption) error {
	s, err := c.lookup()
	if err != nil {
		return toStatus(err)
	}
	svc, name, err := s.enter(method)
	if err != nil {
		return err
	}
	var out any
	ended := make(chan error, 1)
	go func() {
		defer s.handlers.Done()
		var err error
		out, err = s.handle(ctx, svc, name, args)
		ended <- err
	}()
	select {
	case err := <-ended:
		if err != nil {
			return err
		}
		return assign(reply, out)
	case <-ctx.Done():
		return toStatus(ctx.Err())
	}
}

func (s *Server) handle(ctx context.Context, svc service, name string, args any) (any, error) {
	desc, ok := svc.methods[name]
	if !ok {
		return nil, status.Errorf(codes.Unimplemented, "unknown method %v", name)
	}
	if err := ctx.Err(); err != nil {
		return nil, toStatus(err)
	}
	sctx, cancel := s.serverContext(ctx)
	defer cancel(nil)
	out, err := desc.Handler(svc.impl, sctx, func(in any) error { return assign(in, args) }, nil)
	if err != nil {
		return nil, endError(sctx, err)
	}
	return out, nil
}

// NewStream starts a stream's handler on a goroutine of the Server's.
func (c conn) NewStream(ctx context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	s, err := c.lookup()
	if err != nil {
		return nil, toStatus(err)
	}
	svc, name, err := s.enter(method)
	if err != nil {
		return nil, err
	}
	desc, ok := svc.streams[name]
	if !ok {
		s.handlers.Done()
		return nil, status.Errorf(codes.Unimplemented, "unknown method %v", name)
	}
	if err := ctx.Err(); err != nil {
		s.handlers.Done()
		return nil, toStatus(err)
	}
	sctx, cancel := s.serverContext(ctx)
	p := newPipe(sctx)
	go func() {
		defer s.handlers.Done()
		p.finish(endError(sctx, desc.Handler(svc.impl, serverStream{p})))
		cancel(nil)
	}()
	return clientStream{p}, nil
}

// assign gives dst the fields of src, which then share their memory. It does not use protoreflect for the fields,
// because a byte slice would lose its capacity and could not return to its pool.
func assign(dst, src any) error {
	d, ok := dst.(proto.Message)
	s, ok2 := src.(proto.Message)
	if !ok || !ok2 {
		return status.Errorf(codes.Internal, "inproc: %T and %T are not both protobuf messages", dst, src)
	}
	to, from := d.ProtoReflect(), s.ProtoReflect()
	if to.Descriptor() != from.Descriptor() {
		return status.Errorf(codes.Internal, "inproc: %T received as %T", src, dst)
	}
	fields, values := reflect.ValueOf(d).Elem(), reflect.ValueOf(s).Elem()
	for i := 0; values.IsValid() && i < fields.NumField(); i++ {
		if field := fields.Field(i); field.CanSet() {
			field.Set(values.Field(i))
		}
	}
	to.SetUnknown(from.GetUnknown())
	return nil
}

// endError is a handler's error as the caller sees it: a Stop shows as
// Unavailable even if the handler says that its context was cancelled.
func endError(ctx context.Context, err error) error {
	if err != nil && errors.Is(context.Cause(ctx), errStopped) && status.Code(toStatus(err)) == codes.Canceled {
		return errStopped
	}
	return toStatus(err)
}

func toStatus(err error) error {
	if err == nil {
		return nil
	}
	if _, ok := status.FromError(err); ok {
		return err
	}
	return status.FromContextError(err).Err() // any other error gets the code Unknown
}
