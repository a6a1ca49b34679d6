package httpapi

import (
	"bufio"
	"bytes"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
)

// FuzzBounded: a request of any kind within the bound is decoded as without one; of any
// other, no more than the bound is read.
func FuzzBounded(f *testing.F) {
	kinds := requestKinds(f)
	for i, kind := range kinds {
		b, err := protojson.Marshal(fill(kind.New(), 4).Interface())
		if err != nil {
			f.Fatal(err)
		}
		f.Add(uint8(i), b, uint16(2*len(b)))
		f.Add(uint8(i), b, uint16(len(b)/2))
		f.Add(uint8(i), slices.Concat(b, []byte(` {"key":`)), uint16(len(b)))
	}
	json := &runtime.JSONPb{UnmarshalOptions: protojson.UnmarshalOptions{DiscardUnknown: true}}
	f.Fuzz(func(t *testing.T, i uint8, b []byte, bytesMax uint16) {
		kind := kinds[int(i)%len(kinds)]
		got, want := kind.New().Interface(), kind.New().Interface()
		r := bytes.NewReader(b)
		err := bounded{json, int64(bytesMax), int(bytesMax), int64(bytesMax)}.NewDecoder(r).Decode(got)
		read := len(b) - r.Len()
		if err == nil && read > int(bytesMax) { // a refused message is read to its end
			t.Fatalf("read %d bytes of %q, want at most %d", read, b, bytesMax)
		}
		wantErr := json.NewDecoder(bytes.NewReader(b)).Decode(want)
		if len(b) < int(bytesMax) && (err == nil) != (wantErr == nil) {
			t.Fatalf("%T of %q: %v, want %v", got, b, err, wantErr)
		}
		if err == nil && !proto.Equal(got, want) {
			t.Errorf("decoded %T %v of %q, want %v", got, got, b, want)
		}
	})
}

// requestKinds are what the methods of all services of newAPI take.
func requestKinds(f *testing.F) (kinds []protoreflect.MessageType) {
	for _, of := range []proto.Message{&etcdserverpb.PutRequest{}, &v3lockpb.LockRequest{}, &v3electionpb.CampaignRequest{}} {
		services := of.ProtoReflect().Descriptor().ParentFile().Services()
		for i := range services.Len() {
			methods := services.Get(i).Methods()
			for j := range methods.Len() {
				kind, err := protoregistry.GlobalTypes.FindMessageByName(methods.Get(j).Input().FullName())
				if err != nil {
					f.Fatal(err)
				}
				kinds = append(kinds, kind)
			}
		}
	}
	return kinds
}

// fill gives every field a value, down to a depth: a fuzzer does not guess names. Of a oneof
// it takes the first field.
func fill(m protoreflect.Message, depth int) protoreflect.Message {
	fields := m.Descriptor().Fields()
	for i := 0; i < fields.Len() && depth > 0; i++ {
		field := fields.Get(i)
		if oneof := field.ContainingOneof(); oneof != nil && m.WhichOneof(oneof) != nil {
			continue
		}
		v := m.NewField(field)
		if field.IsList() {
			v = v.List().NewElement()
		}
		switch zero := v.Interface().(type) {
		case protoreflect.Message:
			fill(zero, depth-1)
		case protoreflect.EnumNumber:
			v = protoreflect.ValueOfEnum(1)
		case []byte:
			v = protoreflect.ValueOfBytes([]byte("k"))
		case string:
			v = protoreflect.ValueOfString("s")
		case bool:
			v = protoreflect.ValueOfBool(true)
		case int64:
			v = protoreflect.ValueOfInt64(-7)
		case uint64:
			v = protoreflect.ValueOfUint64(7)
		}
		if field.IsList() {
			m.Mutable(field).List().Append(v)
		} else {
			m.Set(field, v)
		}
	}
	return m
}

// FuzzSocket: the messages of a websocket are the lines of a body, up to the first that is too
// large. Whatever bytes follow them, no line is beyond the bound, and the body ends. A token is
// one that the client has sent.
func FuzzSocket(f *testing.F) {
	f.Add("{\"create_request\":{\"key\":\"aw==\"}}\n\n{}", []byte(nil), uint8(100), "token=t.1", "")
	f.Add("{}\n{\"ID\":\"7\"}\n{}", []byte(nil), uint8(9), "", "Bearer, t.1")
	f.Add("{}", slices.Concat(frame(0x89, "ping"), frame(0x82, "{}"), frame(0x88, "\x03\xe8")), uint8(2), "a=b; token=\"t\"", "Bearer,")
	f.Add("{}", slices.Concat(frame(0x01, "{  "), frame(0x80, "  }")), uint8(4), "", "")
	f.Add("", []byte("\x81\xff\x00\x00\x00\x01\x00\x00\x00\x00mask"), uint8(100), "", "") // the head of 4 GiB
	f.Fuzz(func(t *testing.T, text string, rest []byte, bytesMax uint8, cookie, protocol string) {
		limit := 1 + int(bytesMax)%125 // what fits a short frame
		var sent, want []byte
		cut := false
		for message := range strings.SplitSeq(text, "\n") {
			message = message[:min(len(message), limit+1)]
			sent = slices.Concat(sent, frame(0x01, message[:len(message)/2]), frame(0x80, message[len(message)/2:]))
			if cut = cut || len(message) > limit; !cut {
				want = append(want, message+"\n"...)
			}
		}
		r := httptest.NewRequest(http.MethodGet, "/v3/watch", nil)
		r.Header = http.Header{
			"Connection": {"Upgrade"}, "Upgrade": {"websocket"}, "Sec-Websocket-Version": {"13"}, "Sec-Websocket-Key": {"dGhlIHNhbXBsZSBub25jZQ=="},
			"Cookie": {cookie}, "Sec-Websocket-Protocol": {protocol},
		}
		var got []byte
		var token string
		sockets{nil, http.HandlerFunc(func(_ http.ResponseWriter, post *http.Request) {
			got, _ = io.ReadAll(post.Body) // what came is judged
			token = strings.TrimPrefix(post.Header.Get("Authorization"), "Bearer ")
		}), int64(limit)}.ServeHTTP(hijackable{httptest.NewRecorder(), append(sent, rest...)}, r)

		if !bytes.HasPrefix(got, want) || (cut || len(rest) == 0) && len(got) != len(want) {
			t.Errorf("the body is %q, want %q", got, want)
		}
		for line := range bytes.Lines(got) {
			if len(line) > limit+len("\n") {
				t.Errorf("%q is beyond %d bytes", line, limit)
			}
		}
		if !strings.Contains(cookie, token) && !strings.Contains(protocol, token) {
			t.Errorf("token %q of cookie %q and protocol %q", token, cookie, protocol)
		}
	})
}

// frame is a client's, of at most 125 bytes, masked with zeros (RFC 6455, 5.2).
func frame(finAndOpcode byte, payload string) []byte {
	return append([]byte{finAndOpcode, 0x80 | byte(len(payload)), 0, 0, 0, 0}, payload...)
}

// hijackable gives its handler a connection whose client has sent some bytes and left.
type hijackable struct {
	http.ResponseWriter
	sent []byte
}

func (h hijackable) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	c := recorded{r: bytes.NewReader(h.sent)}
	return c, bufio.NewReadWriter(bufio.NewReader(c), bufio.NewWriter(c)), nil
}

// recorded is a net.Conn, as far as a websocket needs one.
type recorded struct {
	net.Conn
	r io.Reader
}

func (c recorded) Read(b []byte) (int, error)     { return c.r.Read(b) }
func (recorded) Write(b []byte) (int, error)      { return len(b), nil }
func (recorded) Close() error                     { return nil }
func (recorded) SetDeadline(time.Time) error      { return nil }
func (recorded) SetWriteDeadline(time.Time) error { return nil }
