package rpc

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// ErrKeyReplaced ends a stream whose token is from before the present signing key. Its code makes clientv3 log in and resume.
var ErrKeyReplaced = status.Error(codes.Unavailable, "quartet: the key that signs tokens was replaced; log in again")
