package follow

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
	"github.com/quartet-kv/quartet/stored/offline"
)

const (
	authRevisionMetric = "etcd_debugging_auth_revision "
	metricsBytesMax    = 16 << 20
)

// AuthSnapshot returns the contents of a snapshot file that has the current users and roles, and no keys. etcd and
// Quartet 0.9.0 reveal their password hashes only in a whole snapshot, which AuthSnapshot downloads to the path temp.
func (s *Source) AuthSnapshot(ctx context.Context, temp string) (file []byte, err error) {
	err = s.call(ctx, func(m *member) error {
		response, err := unary(ctx, m.limits.bulk, gatewaypb.NewUsersClient(m.conn).Export, &gatewaypb.ExportUsersRequest{})
		if status.Code(err) == codes.Unimplemented {
			return nil
		}
		if err == nil {
			file, err = offline.AuthSnapshot(response.State)
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("export the source's users and roles: %w", err)
	}
	if file != nil {
		return file, nil
	}
	s.log.Info("downloading a snapshot to read the changed users and roles; later revisions wait for it")
	if _, err := s.Snapshot(ctx, "", temp, nil); err != nil {
		return nil, err
	}
	defer os.Remove(temp)
	return offline.ExtractAuth(temp)
}

// PasswordVersion is AuthVersion with a further source for etcd 3.4, which reveals a changed password only in a metric.
// exact is false if that metric is needed and cannot be read.
func (s *Source) PasswordVersion(ctx context.Context) (version string, exact bool, err error) {
	version, exact, err = s.AuthVersion(ctx)
	if err != nil || exact || s.HTTPGet == nil {
		return version, exact, err
	}
	var metric string
	err = s.call(ctx, func(m *member) error {
		if _, err := m.header(ctx); err != nil { // the metric is local, so the member must be current
			return err
		}
		metric = s.authRevisionLine(ctx, m)
		return nil
	})
	return version + metric, metric != "", err
}

// authRevisionLine returns "" if the endpoint does not serve the metric, for example because it is a gRPC proxy.
func (s *Source) authRevisionLine(ctx context.Context, m *member) string {
	ctx, cancel := context.WithTimeout(ctx, m.limits.call)
	defer cancel()
	response, err := s.HTTPGet(ctx, m.endpoint, "/metrics", s.config.TLS)
	if err != nil {
		return ""
	}
	defer response.Body.Close()
	for lines := bufio.NewScanner(io.LimitReader(response.Body, metricsBytesMax)); lines.Scan(); {
		if strings.HasPrefix(lines.Text(), authRevisionMetric) {
			return lines.Text()
		}
	}
	return ""
}
