package follow

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// versionResponseBytesMax bounds the response of the HTTP route /version.
const versionResponseBytesMax = 4096

// serverVersion is a release 3.minor.patch of etcd. An unknown version is the zero value, which gets
// the precautions of the oldest release. They are safe with any server.
type serverVersion struct{ minor, patch int }

func parseVersion(text string) (v serverVersion) {
	if _, err := fmt.Sscanf(text, "3.%d.%d", &v.minor, &v.patch); err != nil {
		return serverVersion{}
	}
	return v
}

// dropsDeletes reports whether a watch can omit the deletes of the compact revision.
func (v serverVersion) dropsDeletes() bool {
	return v.minor < 4 || v.minor == 4 && v.patch < 36 || v.minor == 5 && v.patch < 18
}

func (m *member) version(ctx context.Context) (serverVersion, error) {
	status, err := unary(ctx, m.limits.call, pb.NewMaintenanceClient(m.conn).Status, &pb.StatusRequest{})
	if err != nil {
		return serverVersion{}, fmt.Errorf("read the server's version: %w", err)
	}
	return parseVersion(status.GetVersion()), nil
}

// supportsAuthStatus reports whether every member is known to support AuthStatus. That request is a
// Raft entry, and etcd 3.4 panics on an unknown entry. During a rolling upgrade, a member of etcd 3.5
// has peers of etcd 3.4, so the cluster version decides.
func (s *Source) supportsAuthStatus(ctx context.Context, m *member) (bool, error) {
	v, err := m.version(ctx)
	if err != nil || v.minor != 5 {
		return v.minor > 5, err
	}
	if !s.upgraded.Load() && s.clusterVersion(ctx, m.endpoint).minor >= 5 {
		s.upgraded.Store(true)
	}
	return s.upgraded.Load(), nil
}

// clusterVersion returns the version that all members support, which only the HTTP API reveals. The
// version is unknown if the endpoint serves only gRPC.
func (s *Source) clusterVersion(ctx context.Context, endpoint string) serverVersion {
	switch {
	case strings.Contains(endpoint, "://"):
	case s.config.TLS != nil:
		endpoint = "https://" + endpoint
	default:
		endpoint = "http://" + endpoint
	}
	ctx, cancel := context.WithTimeout(ctx, s.limits.call)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, strings.TrimSuffix(endpoint, "/")+"/version", nil)
	if err != nil {
		return serverVersion{}
	}
	transport := &http.Transport{TLSClientConfig: s.config.TLS.Clone(), DisableKeepAlives: true}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return serverVersion{}
	}
	defer response.Body.Close()
	var versions struct {
		Cluster string `json:"etcdcluster"`
	}
	if err := json.NewDecoder(io.LimitReader(response.Body, versionResponseBytesMax)).Decode(&versions); err != nil {
		return serverVersion{}
	}
	return parseVersion(versions.Cluster)
}
