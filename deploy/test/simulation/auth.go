package simulation

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc/metadata"

	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

const (
	rootPassword = "simulated"
	// bcryptCostMin is the lowest cost that bcrypt accepts.
	bcryptCostMin = 4
)

// rootToken implements credentials.PerRPCCredentials for all clients of a run. It is empty without auth.
type rootToken struct{ atomic.Pointer[string] }

func (t *rootToken) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	token := t.Load()
	if token == nil {
		return map[string]string{}, nil
	}
	return map[string]string{rpctypes.TokenFieldNameGRPC: *token}, nil
}

func (*rootToken) RequireTransportSecurity() bool { return false }

func (w *world) passwordFile() string { return filepath.Join(w.dir, "root-password") }

func (w *world) writePasswordFile() {
	check(os.WriteFile(w.passwordFile(), []byte(rootPassword), 0o600))
}

// configureAuth makes a gateway enable auth, if the settings ask for that.
func (w *world) configureAuth(c *gatewayd.Config) {
	if w.settings.Auth {
		c.RootPasswordFile, c.BcryptCost, c.AuthTokenTTL = w.passwordFile(), bcryptCostMin, time.Hour
	}
}

// logIn obtains the token of all clients.
func (w *world) logIn(ctx context.Context) error {
	resp, err := w.client.Authenticate(ctx, "root", rootPassword)
	if err == nil {
		w.token.Store(&resp.Token)
	}
	return err
}

// anonymousClient returns a client that sends only the token in a call's context.
func (w *world) anonymousClient(m *machine) *clientv3.Client {
	s := &sockets{network: w.network, host: clientHost}
	return must(clientv3.New(clientv3.Config{
		Endpoints: []string{m.clientAddress()}, DialOptions: s.dialOptions(), MaxUnaryRetries: 1, Logger: zap.NewNop(),
	}))
}

// monitorAuth fails if an endpoint ever serves a read without a token, or with a retired one. It never returns.
func (w *world) monitorAuth(m *machine) {
	client := w.anonymousClient(m)
	repeat(monitorPause, func(ctx context.Context) {
		resp, err := client.Get(ctx, canary, clientv3.WithSerializable())
		if err == nil && len(resp.Kvs) > 0 {
			w.fail("%s serves revision %d to a client without a token", m, resp.Header.Revision)
		}
		retired := w.retired.Load()
		if retired == nil {
			return
		}
		resp, err = client.Get(metadata.AppendToOutgoingContext(ctx, rpctypes.TokenFieldNameGRPC, *retired), canary, clientv3.WithSerializable())
		if err == nil && len(resp.Kvs) > 0 {
			w.fail("%s accepts a token of the former cluster", m)
		}
	})
}

// retireToken fails the run if an endpoint accepts the present token before stop is called. The operator calls it while
// all daemons are down, before they form a new cluster from the same data.
func (w *world) retireToken() (stop func()) {
	w.retired.Store(w.token.Load())
	return func() { w.retired.Store(nil) }
}

// checkKeyReplacement replaces the key that signs tokens again and again, during the faults of the nemeses. After each
// acknowledged replacement, no endpoint may accept the previous token for a write or a linearizable read. The check comes
// after the workloads, because their clients cannot log in again.
func (o *operator) checkKeyReplacement() {
	const lasts = 20 * time.Second
	if !o.settings.Auth {
		return
	}
	o.deadline = time.Now().Add(lasts + serviceWithin)
	var clients []*clientv3.Client
	for _, m := range o.hosts() {
		clients = append(clients, o.anonymousClient(m))
	}
	faulty, cancel := context.WithTimeout(context.Background(), lasts)
	defer cancel()
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { o.runNemeses(faulty) })
	for ; faulty.Err() == nil; time.Sleep(monitorPause) {
		var old string
		o.until("a new key", func(ctx context.Context) error {
			err := o.logIn(ctx)
			if err == nil {
				old = *o.token.Load()
				_, err = gatewaypb.NewTokensClient(o.client.ActiveConnection()).ReplaceKey(ctx, &gatewaypb.ReplaceKeyRequest{})
			}
			return err
		})
		o.journal.say("the key that signs tokens is replaced")
		for i, client := range clients {
			running.Go(func() {
				ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(context.Background(), rpctypes.TokenFieldNameGRPC, old), callWithin)
				defer cancel()
				_, readErr := client.Get(ctx, canary)
				_, writeErr := client.Put(ctx, "replaced", "")
				if readErr == nil || writeErr == nil {
					o.fail("%s accepts a token of a replaced key", o.hosts()[i])
				}
			})
		}
	}
}
