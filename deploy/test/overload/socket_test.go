package overload

import (
	"context"
	"encoding/json"
	"net"

	"github.com/gorilla/websocket"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

// socketClient opens a WebSocket for each call.
type socketClient struct{ url string }

func (r *run) newSocketClient() client { return socketClient{"ws://" + r.address} }

func (c socketClient) open(ctx context.Context, req request) (receiver, error) {
	dialer := websocket.Dialer{NetDialContext: func(ctx context.Context, _, address string) (net.Conn, error) { return dial(ctx, address) }}
	conn, response, err := dialer.DialContext(ctx, c.url+req.route, nil)
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error()) // as gRPC reports a lost connection
	}
	response.Body.Close()
	context.AfterFunc(ctx, func() { conn.Close() })
	go func() { _ = conn.WriteMessage(websocket.TextMessage, req.json()) }() // a read returns the reason
	return func(m proto.Message) error {
		_, text, err := conn.ReadMessage()
		if err != nil {
			return status.Error(codes.Unavailable, err.Error())
		}
		var body struct {
			jsonError
			Result json.RawMessage
			Error  json.RawMessage
		}
		err = json.Unmarshal(text, &body)
		_ = json.Unmarshal(body.Error, &body.jsonError) // fails unless the error is wrapped
		switch {
		case err != nil:
			return err
		case body.Message != "":
			return status.Error(body.Code, body.Message)
		case m == nil:
			return nil
		case req.stream:
			text = body.Result
		}
		return protojson.Unmarshal(text, m)
	}, nil
}
