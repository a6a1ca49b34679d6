package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/migrate"
)

const closedAtOnce = "the server has closed the connection: see if its log reports the connection limit, and check that it uses TLS"

// remedies has the next step for each cause in the text of an error. gRPC reports a failed connection only as text.
// The first match applies.
var remedies = []struct{ cause, remedy string }{
	{"etcdserver: user name is empty", "auth is enabled: authenticate with --user, or with --cert and --key"},
	{"etcdserver: authentication failed", "check the name and the password of --user"},
	{"etcdserver: permission denied", "authenticate as a user who has the permission, such as root, with --user or with --cert and --key"},
	{"code = Unimplemented", "the server is etcd or an older release of Quartet, or the port is not its client port"},
	{"connection refused", "nothing listens there: start the cluster, or correct the address"},
	{"name resolver error", "the host name is unknown: correct the address"},
	{"does not look like a TLS handshake", "the server does not use TLS: omit https://, --cacert, --cert and --key"},
	{"signed by unknown authority", "give the CA of the server's certificate with --cacert; if that is the right CA, the server has a wrong or incomplete chain"},
	{"expired or is not yet valid", "a certificate of the server or its CA is out of date: check this machine's clock, then renew that certificate"},
	{"failed to verify certificate", "the server's certificate does not fit: use an address that it names, or correct the server's --cert-file"},
	{"remote error: tls: internal error", "the server cannot use its own certificate, key, CA file or revocation list: its log names the file"},
	{"remote error: tls: certificate required", "give a client certificate that the server trusts with --cert and --key"},
	{"remote error: tls:", "the server has refused the handshake, and its log says why: the cause is its CA file, its revocation list, its TLS settings, or --cert"},
	{": write: ", "the server has closed the connection: if it still runs, its log says why; with TLS the cause can be its CA file, its revocation list, or --cert"},
	{"handshake failed: EOF", closedAtOnce},
	{"handshake failed: read ", closedAtOnce},
	{"error reading server preface", "if the server uses TLS, give --cacert, and --cert and --key if it requires them; otherwise see if its log reports the connection limit"},
}

// grpcFraming matches the text that gRPC puts around a cause.
var grpcFraming = regexp.MustCompile(`rpc error: code = \w+ desc = (?:quartet: )?|(?:latest balancer|last connection) error: |` +
	`connection error: desc = "(?:transport: [\w ]+: )?((?:[^"\\]|\\.)*)"`)

// explainedError replaces the text of the error that it wraps.
type explainedError struct {
	text string
	err  error
}

func (e explainedError) Error() string { return e.text }
func (e explainedError) Unwrap() error { return e.err }

// withRemedy removes gRPC's framing from the error of a call to the cluster, and adds the next step if it is known.
// It returns other errors, and its own results, unchanged.
func withRemedy(err error) error {
	err = rpctypes.Error(err)
	_, explained := errors.AsType[explainedError](err)
	_, fromEtcd := errors.AsType[rpctypes.EtcdError](err)
	_, fromGRPC := status.FromError(err)
	if err == nil || explained || (!fromEtcd && !fromGRPC && !errors.Is(err, context.DeadlineExceeded)) {
		return err
	}
	text := grpcFraming.ReplaceAllString(err.Error(), "$1")
	if strings.Contains(err.Error(), "desc = quartet: ") { // a gateway has responded, so the connection flags are correct
		return explainedError{text, err}
	}
	for _, r := range remedies {
		if strings.Contains(err.Error(), r.cause) {
			return explainedError{text + "; " + r.remedy, err}
		}
	}
	if migrate.IsUnavailable(err) {
		text += "; check the address, with TLS also --cacert, --cert and --key, and that a quorum of the members runs; run quartet doctor for details"
	}
	return explainedError{text, err}
}

// withoutRetry hides the status code after which clientv3 repeats a call. The error keeps its text and its remedy.
func withoutRetry(err error) error {
	if status.Code(err) == codes.Unavailable {
		return errors.New(withRemedy(err).Error())
	}
	return err
}

// explainOutage is withRemedy for a call that an outage may have prevented. The cause comes from /health, which needs no login.
func explainOutage(c clientv3.Config, err error) error {
	if !migrate.IsUnavailable(err) {
		return withRemedy(err)
	}
	return cmp.Or(askHealth(c), withRemedy(err))
}

// askHealth returns the first reason with which /health fails at an endpoint, or nil.
func askHealth(c clientv3.Config) error {
	ctx, cancel := context.WithTimeout(context.Background(), askMax)
	defer cancel()
	type response struct{ endpoint, Reason string }
	responses := make(chan response, len(c.Endpoints))
	for _, endpoint := range c.Endpoints {
		go func() {
			health := response{endpoint: endpoint}
			resp, err := getFromEndpoint(ctx, endpoint, "/health", c.TLS)
			if err == nil {
				defer resp.Body.Close()
				_ = json.NewDecoder(io.LimitReader(resp.Body, waitingBytesMax)).Decode(&health) // another body has no reason
			}
			responses <- health
		}()
	}
	for range c.Endpoints {
		r := <-responses
		if r.Reason != "" {
			return fmt.Errorf("%s is unhealthy: %q", r.endpoint, r.Reason)
		}
	}
	return nil
}

// keepConnectionError returns context.DeadlineExceeded with the cause if a call has had no connection until its deadline,
// or until a survey has stopped waiting for it. etcd's client would replace the gRPC status with the error of the context.
func keepConnectionError(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	err := invoke(ctx, method, req, reply, conn, opts...)
	s := status.Convert(err)
	timedOut := s.Code() == codes.DeadlineExceeded || errors.Is(context.Cause(ctx), errStraggler)
	if timedOut && strings.HasPrefix(s.Message(), "latest balancer error") {
		return fmt.Errorf("%w: %s", context.DeadlineExceeded, s.Message())
	}
	return err
}
