package cli

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/gatewayd"
)

const (
	// waitingCheckMax limits checkWaiting, and waitingBytesMax the reason of one endpoint.
	waitingCheckMax = 2 * time.Second
	waitingBytesMax = 16 << 10
)

var errWaiting = errors.New("no member serves clients")

// checkWaiting returns errWaiting with the reasons if some endpoints wait for a Raft log and the others are down.
// It uses HTTP, because a waiting endpoint does not respond to gRPC.
func checkWaiting(c clientv3.Config) error {
	ctx, cancel := context.WithTimeout(context.Background(), waitingCheckMax)
	defer cancel()
	type response struct {
		reason string
		down   bool
	}
	responses := make(chan response, len(c.Endpoints))
	for _, endpoint := range c.Endpoints {
		go func() {
			reason, err := askWaiting(ctx, endpoint, c.TLS)
			op, ok := errors.AsType[*net.OpError](err)
			responses <- response{reason, ok && op.Op == "dial"}
		}()
	}
	var reasons []string
	for range c.Endpoints {
		if r := <-responses; r.reason != "" {
			reasons = append(reasons, r.reason)
		} else if !r.down {
			return nil
		}
	}
	if len(reasons) == 0 {
		return nil
	}
	slices.Sort(reasons)
	return fmt.Errorf("%w at %s:\n%s", errWaiting, strings.Join(c.Endpoints, ","), strings.Join(slices.Compact(reasons), "\n"))
}

// fromFirstRunning rotates the endpoints, so that they begin with the first one that runs. A command that tries them one
// by one would otherwise wait for each endpoint that is down, because that endpoint may be starting.
func fromFirstRunning(ctx context.Context, c clientv3.Config) []string {
	for i, endpoint := range c.Endpoints {
		probe, cancel := context.WithTimeout(ctx, waitingCheckMax)
		_, err := askWaiting(probe, endpoint, c.TLS)
		cancel()
		if err == nil {
			return slices.Concat(c.Endpoints[i:], c.Endpoints[:i])
		}
	}
	return c.Endpoints
}

// getFromEndpoint sends an HTTP request to a client endpoint. The caller must close the body of the response.
func getFromEndpoint(ctx context.Context, endpoint, route string, secure *tls.Config) (*http.Response, error) {
	transport := &http.Transport{TLSClientConfig: secure.Clone(), DisableKeepAlives: true}
	if scheme, path, _ := strings.Cut(endpoint, ":"); scheme == "unix" || scheme == "unixs" {
		endpoint = "localhost"
		transport.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", strings.TrimPrefix(path, "//"))
		}
	}
	switch {
	case strings.Contains(endpoint, "://"):
	case secure != nil:
		endpoint = "https://" + endpoint
	default:
		endpoint = "http://" + endpoint
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(endpoint, "/")+route, nil)
	if err != nil {
		return nil, err
	}
	return transport.RoundTrip(req)
}

// askWaiting returns why an endpoint waits, without control characters, or "" if the endpoint does not wait.
func askWaiting(ctx context.Context, endpoint string, secure *tls.Config) (string, error) {
	resp, err := getFromEndpoint(ctx, endpoint, "/version", secure)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	if resp.Header.Get(gatewayd.WaitingHeader) == "" {
		return "", nil
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, waitingBytesMax))
	return strings.Map(func(r rune) rune {
		if r == '\n' || unicode.IsPrint(r) {
			return r
		}
		return unicode.ReplacementChar
	}, strings.TrimSpace(string(body))), err
}
