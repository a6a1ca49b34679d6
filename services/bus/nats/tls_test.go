package nats_test

import (
	"context"
	"errors"
	"path/filepath"
	"testing"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"go.etcd.io/etcd/client/pkg/v3/transport"

	"github.com/quartet-kv/quartet/services/bus/bustest"
	"github.com/quartet-kv/quartet/services/bus/nats"
	"github.com/quartet-kv/quartet/services/bus/natsserver"
	"github.com/quartet-kv/quartet/services/lib/certs"
)

func TestOnlyStoresPublishAndOnlyGatewaysListen(t *testing.T) {
	dir := t.TempDir()
	authority, err := certs.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	info := func(role string) transport.TLSInfo {
		if _, err := authority.Issue(certs.Request{File: role, CommonName: role, Roles: []string{role}, Hosts: []string{"127.0.0.1"}}); err != nil {
			t.Fatal(err)
		}
		return transport.TLSInfo{CertFile: filepath.Join(dir, role+".crt"), KeyFile: filepath.Join(dir, role+".key"), TrustedCAFile: filepath.Join(dir, "ca.crt")}
	}
	secure, err := info("nats").ServerConfig()
	if err != nil {
		t.Fatal(err)
	}
	s := serve(t, natsserver.Config{TLS: secure, Publisher: "stored", Subscriber: "gatewayd"})
	as := func(role string) *nats.Bus {
		config, err := info(role).ClientConfig()
		if err != nil {
			t.Fatal(err)
		}
		b, err := nats.Connect(nats.Config{URLs: []string{s.URL()}, Queue: bustest.Limits, TLS: config})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(b.Close)
		return b
	}
	store, gateway := as("stored"), as("gatewayd")
	sub, err := gateway.Subscribe(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer sub.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	publishUntilHeard(ctx, t, store, sub, 9)
	for range 100 {
		err := gateway.Publish(ctx, bustest.Batch(1))
		if err != nil && !errors.Is(err, natsgo.ErrPermissionViolation) {
			t.Fatal(err)
		}
	}
	publishUntilHeard(ctx, t, store, sub, 11)
	user, err := info("shop").ClientConfig()
	if err != nil {
		t.Fatal(err)
	}
	conn, err := natsgo.Connect(s.URL(), natsgo.Secure(user))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_, err = conn.SubscribeSync(">")
	if err = errors.Join(err, conn.Flush(), conn.LastError()); !errors.Is(err, natsgo.ErrPermissionViolation) {
		t.Errorf("a user subscribes: %v", err)
	}
	if plain := connect(t, s.URL()); plain.Connected() {
		t.Error("connected without a certificate")
	}
}
