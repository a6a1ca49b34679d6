package httpapi

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/quartet-kv/quartet/gatewayd/internal/flow"
	"github.com/quartet-kv/quartet/services/lib/errs"
)

// errMessageTooLarge begins gRPC's error for a message above the server's limit.
var errMessageTooLarge = errors.New("grpc: received message larger than max")

// refuse discards a JSON message that has exceeded a bound, and returns the error for the client. That is gRPC's error
// if the request is too large for the server, as in etcd, and otherwise cause.
//
// Many clients read the response only after they have sent the whole request. They would see a reset connection
// if the server responded earlier.
func (b bounded) refuse(message io.Reader, cause error) error {
	size := skipMessage(bufio.NewReader(io.LimitReader(message, flow.DiscardBytesMax)))
	if size > b.messageBytesMax {
		return fmt.Errorf("%w (%d vs. %d)", errMessageTooLarge, size, b.messageBytesMax)
	}
	return cause
}

// skipMessage reads a JSON object, up to its end or the first error, and estimates its size in protobuf. It counts
// every string value as a bytes field, so the result is exact for a put of a key and a value.
func skipMessage(r *bufio.Reader) (size int64) {
	depth, isValue := 0, false
	for {
		c, err := r.ReadByte()
		if err != nil {
			return size
		}
		switch c {
		case '{':
			if depth > 0 {
				size += 2 // a tag and a length
			}
			depth++
			isValue = false
		case '}':
			depth--
			if depth <= 0 {
				return size
			}
		case ':', ',':
			isValue = c == ':'
		case '"':
			decoded := skipString(r) * 3 / 4
			if isValue && decoded > 0 {
				size += 1 + int64(protowire.SizeBytes(int(decoded)))
			}
		}
	}
}

// skipString reads the rest of a JSON string, and returns its length without base64's padding.
func skipString(r *bufio.Reader) (length int64) {
	for {
		c, err := r.ReadByte()
		if err != nil || c == '"' {
			return length
		}
		if c == '\\' {
			_, _ = r.Discard(1) // the next read repeats an error
		}
		if c != '=' {
			length++
		}
	}
}

// restoreRefusal returns the refusal of a message if that has ended the call ctx, and otherwise err. The
// generated handlers report every error of a decoder as InvalidArgument, and ignore it in a stream.
func restoreRefusal(ctx context.Context, err error) error {
	cause := context.Cause(ctx)
	switch {
	case errors.Is(cause, errMessageTooLarge):
		return status.Error(codes.ResourceExhausted, cause.Error())
	case errors.Is(cause, errs.ErrRequestTooManyRequests):
		return cause
	}
	return err
}

// writeError responds with the error of a call.
func writeError(ctx context.Context, mux *runtime.ServeMux, m runtime.Marshaler, w http.ResponseWriter, r *http.Request, err error) {
	runtime.DefaultHTTPErrorHandler(ctx, mux, m, w, r, restoreRefusal(ctx, err))
}

// streamStatus returns the status with which a stream ends after an error.
func streamStatus(ctx context.Context, err error) *status.Status {
	return runtime.DefaultStreamErrorHandler(ctx, restoreRefusal(ctx, err))
}
