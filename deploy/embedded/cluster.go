// Package embedded runs a Quartet cluster inside a Go program or a test.
//
// Each member serves the etcd API on a TCP port. The members reach each other in memory, so a caller can stop, restart
// and isolate them. Methods identify a member by its index in Endpoints.
package embedded

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/assembly"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/gatewayd"
	"github.com/quartet-kv/quartet/services/lib/datadir"
	"github.com/quartet-kv/quartet/services/lib/dial"
	"github.com/quartet-kv/quartet/stored"
)

const (
	membersMax = 9
	// readyTimeout bounds the wait for a quorum in Start.
	readyTimeout = 2 * time.Minute
)

// Config describes a cluster. The zero value is one member with temporary data and no log.
type Config struct {
	// Members is the number of members, from 1 to 9. It cannot change for a DataDir.
	Members int
	// DataDir keeps the data for a later Start. If it is empty, Close deletes the data.
	DataDir string
	// Endpoints has a host:port for each member. The default is free ports on the loopback interface.
	Endpoints []string
	// Engine is a durable engine, such as "pebble". Empty keeps the engine of DataDir, and is "badger" for new data.
	Engine string
	// InitialKeys names a file in the form of "quartet keys import". A cluster that has never had a key starts with its keys.
	InitialKeys string
	// Log receives the members' logs. nil discards them.
	Log *slog.Logger
}

// Cluster is a running cluster. Its methods are safe for concurrent use.
type Cluster struct {
	config  Config
	tempDir string
	client  *clientv3.Client

	mu      sync.Mutex
	members []*member // nil after Close
}

// Start returns when every member votes and serves linearizable reads. Unless auth is enabled, it also waits up to 30 seconds
// until each member knows that the others vote. ctx bounds only these waits. The caller must call Close.
func Start(ctx context.Context, config Config) (*Cluster, error) {
	if err := config.complete(); err != nil {
		return nil, err
	}
	c := &Cluster{config: config}
	if err := c.start(ctx); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// complete sets the defaults and validates the result.
func (c *Config) complete() error {
	c.Members, c.Endpoints = cmp.Or(c.Members, len(c.Endpoints), 1), slices.Clone(c.Endpoints)
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	switch {
	case c.Members < 1 || c.Members > membersMax:
		return fmt.Errorf("%d members: use 1 to %d", c.Members, membersMax)
	case len(c.Endpoints) > 0 && len(c.Endpoints) != c.Members:
		return fmt.Errorf("%d endpoints for %d members: give one for each member, or none", len(c.Endpoints), c.Members)
	}
	if err := stored.CheckDurableEngine(c.Engine); err != nil {
		return err
	}
	gateway := gatewayd.DefaultConfig()
	gateway.Consensus, gateway.InitialKeys = []string{memberName(0)}, c.InitialKeys
	if err := gateway.Validate(); err != nil {
		return err
	}
	if slices.ContainsFunc(c.Endpoints, func(addr string) bool { return addr == "" || strings.HasSuffix(addr, ":0") }) {
		return errors.New("an endpoint has no fixed port: omit Endpoints to get free ports")
	}
	for len(c.Endpoints) < c.Members {
		port, err := ports.Free(1)
		if err != nil {
			return err
		}
		c.Endpoints = append(c.Endpoints, ports.Loopback(port))
	}
	return errors.Join(ports.CheckFree(c.Endpoints...), c.checkDataDir())
}

// memberDir includes the size of the cluster, so that empty members never outvote those of a smaller cluster.
func (c *Config) memberDir(i int) string { return fmt.Sprintf("member-%d-of-%d", i, c.Members) }

func (c *Config) checkDataDir() error {
	if c.DataDir == "" {
		return nil
	}
	entries, err := datadir.Entries(c.DataDir)
	for i := range c.Members {
		entries = slices.DeleteFunc(entries, func(name string) bool { return name == c.memberDir(i) })
	}
	if len(entries) > 0 {
		return fmt.Errorf("%s does not belong to an embedded cluster of %d members", filepath.Join(c.DataDir, entries[0]), c.Members)
	}
	return err
}

func (c *Cluster) start(ctx context.Context) (err error) {
	if c.config.DataDir == "" {
		if c.tempDir, err = os.MkdirTemp("", "quartet-"); err != nil {
			return err
		}
		c.config.DataDir = c.tempDir
	}
	for i := range c.config.Members {
		c.members = append(c.members, &member{index: i, links: newLinks(c.config.Members)})
	}
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	for _, m := range c.members {
		if err := c.startMember(m); err != nil {
			return err
		}
		context.AfterFunc(m.process.ended, cancel) // Close returns the member's error
	}
	for _, m := range c.members {
		if err := m.process.Gateway.Ready(ctx); err != nil {
			return fmt.Errorf("wait for member %d: %w", m.index, err)
		}
	}
	c.config.InitialKeys = "" // Restart must not depend on the file
	// The application may have replaced gRPC's default codec with one that supports only its own messages.
	codec := grpc.WithDefaultCallOptions(grpc.ForceCodecV2(dial.Codec()))
	c.client, err = clientv3.New(clientv3.Config{Endpoints: c.Endpoints(), Logger: zap.NewNop(), DialOptions: []grpc.DialOption{codec}})
	if err != nil {
		return err
	}
	return assembly.AwaitFounders(ctx, c.client.ActiveConnection())
}

// Endpoints returns the host:port of each member. A restart keeps the member's endpoint.
func (c *Cluster) Endpoints() []string { return slices.Clone(c.config.Endpoints) }

// Client returns a client of all members. Close closes it.
func (c *Cluster) Client() *clientv3.Client { return c.client }

// Stop stops a member gracefully, and keeps its data. It returns the error with which the member has failed, if any.
func (c *Cluster) Stop(index int) error { return c.change(index, c.stopMember) }

// Restart starts a member on its data, after it has stopped the member if necessary. It does not wait for a quorum.
func (c *Cluster) Restart(index int) error {
	return c.change(index, func(m *member) error {
		if err := c.stopMember(m); err != nil {
			return err
		}
		if err := ports.CheckFree(c.config.Endpoints[index]); err != nil {
			return err
		}
		return c.startMember(m)
	})
}

// Isolate cuts a member off from all other members, until Reconnect. Clients still reach the member.
func (c *Cluster) Isolate(index int) error { return c.setIsolated(index, true) }

// Reconnect ends the isolation of a member.
func (c *Cluster) Reconnect(index int) error { return c.setIsolated(index, false) }

func (c *Cluster) setIsolated(index int, isolated bool) error {
	return c.change(index, func(m *member) error {
		m.isolated = isolated
		c.updateLinks()
		return nil
	})
}

func (c *Cluster) change(index int, f func(*member) error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if index < 0 || index >= len(c.members) {
		return fmt.Errorf("the cluster is closed or has no member %d", index)
	}
	return f(c.members[index])
}

// Close stops all members, and returns the errors of those that have failed. Further calls do nothing.
func (c *Cluster) Close() (err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.client != nil {
		_ = c.client.Close() // fails if the caller has closed it
	}
	for _, m := range c.members {
		if m.process != nil {
			m.process.stop() // all at once, while they have a quorum
		}
	}
	for _, m := range c.members {
		err = errors.Join(err, c.stopMember(m))
	}
	err = errors.Join(err, os.RemoveAll(c.tempDir))
	c.members, c.tempDir = nil, ""
	return err
}
