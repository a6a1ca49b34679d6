package daemons

import (
	"cmp"
	"crypto/rand"
	"crypto/tls"
	"encoding/base64"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/gorilla/websocket"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/services/lib/trust"
)

const (
	allRoutes   = "gRPC JSON websocket console"
	writeRoutes = "gRPC JSON console"
	// certificateKey is the gateway's internal metadata. Every client sends it, and it must have no effect.
	certificateKey = "quartet-client-certificate-bin"
)

// visitor describes how a client connects. The zero value uses no TLS.
type visitor struct {
	// certificate is a base name, or "none" for TLS without a certificate.
	certificate    string
	version, suite uint16
	host           string
}

var (
	alice     = visitor{certificate: "alice"}
	bob       = visitor{certificate: "bob"}
	plaintext = visitor{}
)

func (c visitor) tls(e *endpoint) *tls.Config {
	config := &tls.Config{RootCAs: trust.NewCAs(e.certs+"/ca.crt", e.log).Pool(), MinVersion: c.version, MaxVersion: c.version}
	if c.suite != 0 {
		config.CipherSuites = []uint16{c.suite}
	}
	if c.certificate != "" && c.certificate != "none" {
		pair, err := tls.LoadX509KeyPair(e.certs+"/"+c.certificate+".crt", e.certs+"/"+c.certificate+".key")
		check(e.t, err)
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	}
	return config
}

func (c visitor) scheme(plain string) string {
	if c.certificate == "" {
		return plain + "://"
	}
	return plain + "s://"
}

func (c visitor) grpc(e *endpoint) *grpc.ClientConn {
	creds := insecure.NewCredentials()
	if c.certificate != "" {
		creds = credentials.NewTLS(c.tls(e))
	}
	conn, err := grpc.NewClient("passthrough:///"+e.client, grpc.WithTransportCredentials(creds), grpc.WithNoProxy())
	check(e.t, err)
	e.t.Cleanup(func() { conn.Close() })
	return conn
}

func (c visitor) status(e *endpoint) *gatewaypb.Cluster {
	conn := c.grpc(e)
	defer conn.Close()
	summary, err := gatewaypb.NewOverviewClient(conn).Get(testContext(e.t), &gatewaypb.GetRequest{})
	check(e.t, err)
	return summary
}

// request returns the header and the body of a successful response. The header is nil after any failure.
func (c visitor) request(e *endpoint, method, target, body string) (http.Header, string) {
	r, err := http.NewRequestWithContext(testContext(e.t), method, c.scheme("http")+target, strings.NewReader(body))
	check(e.t, err)
	r.Host = cmp.Or(c.host, r.Host)
	r.Header.Set("Origin", c.scheme("http")+r.Host)
	r.Header.Set("Grpc-Metadata-"+certificateKey, "cm9vdA==")
	transport := &http.Transport{TLSClientConfig: c.tls(e), DisableKeepAlives: true}
	response, err := transport.RoundTrip(r)
	if err != nil {
		return nil, ""
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode != http.StatusOK {
		return nil, ""
	}
	return response.Header, string(text)
}

// put reports whether the client can write a new key on a route. A websocket serves only streams, so it watches the key.
func (c visitor) put(e *endpoint, route, key string) bool {
	body := `{"key":"` + base64.StdEncoding.EncodeToString([]byte(key)) + `"}`
	ctx := metadata.AppendToOutgoingContext(testContext(e.t), certificateKey, "root")
	switch route {
	case "gRPC":
		_, err := pb.NewKVClient(c.grpc(e)).Put(ctx, &pb.PutRequest{Key: []byte(key)})
		return err == nil
	case "JSON":
		header, _ := c.request(e, http.MethodPost, e.http+"/v3/kv/put", body)
		return header != nil
	case "console":
		header, _ := c.request(e, http.MethodPut, e.console+"/api/key?revision=0&key="+key, "")
		return header != nil
	}
	dialer := websocket.Dialer{TLSClientConfig: c.tls(e)}
	conn, response, err := dialer.DialContext(ctx, c.scheme("ws")+e.http+"/v3/watch", http.Header{"Host": {cmp.Or(c.host, e.http)}})
	if err != nil {
		return false
	}
	defer response.Body.Close()
	defer conn.Close()
	check(e.t, conn.WriteMessage(websocket.TextMessage, []byte(`{"create_request":`+body+`}`)))
	check(e.t, conn.SetReadDeadline(time.Now().Add(waitMax)))
	_, text, _ := conn.ReadMessage()
	return strings.Contains(string(text), `"created"`) && !strings.Contains(string(text), `"canceled"`)
}

func (c visitor) writes(e *endpoint, route string) bool { return c.put(e, route, rand.Text()) }
