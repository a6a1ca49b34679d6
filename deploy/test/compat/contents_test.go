package compat

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// contents is everything that clients can read from a cluster, as lines of text. The lines have no
// detail of the storage format, and none that depends on time.
type contents []string

// readContents reads the contents at the first member.
func readContents(t *testing.T, c *cluster) contents {
	t.Helper()
	return readContentsAt(t, c, c.members[0])
}

func readContentsAt(t *testing.T, c *cluster, m *member) (all contents) {
	t.Helper()
	root := c.loginAt(t, m, "root")
	alice := c.loginAt(t, m, "alice")
	c.eventually(t, "the contents of the cluster", func(ctx context.Context) error {
		all = nil
		return errors.Join(all.readCluster(ctx, root), all.readKeys(ctx, root), all.readLeases(ctx, root), all.readAuth(ctx, root, alice))
	})
	return all
}

func (c *contents) add(format string, args ...any) { *c = append(*c, fmt.Sprintf(format, args...)) }

func (c *contents) readCluster(ctx context.Context, root *clientv3.Client) error {
	members, err := root.MemberList(ctx)
	if err != nil {
		return err
	}
	c.add("cluster %x", members.Header.ClusterId)
	for _, m := range members.Members {
		c.add("member %x %s %v", m.ID, m.Name, m.PeerURLs)
	}
	alarms, err := root.AlarmList(ctx)
	if err != nil {
		return err
	}
	for _, a := range alarms.Alarms {
		c.add("alarm %v of member %x", a.Alarm, a.MemberID)
	}
	return nil
}

// readKeys reads the keys at the current and at the compact revision, and the events in between.
func (c *contents) readKeys(ctx context.Context, root *clientv3.Client) error {
	current, err := root.Get(ctx, "", clientv3.WithPrefix())
	if err != nil {
		return err
	}
	revision := current.Header.Revision
	hash, err := root.HashKV(ctx, root.Endpoints()[0], revision)
	if err != nil {
		return err
	}
	c.add("revision %d, compact revision %d, hash %d, %d keys", revision, hash.CompactRevision, hash.Hash, current.Count)
	for _, kv := range current.Kvs {
		c.add("key %s", formatKey(kv))
	}
	oldest, err := root.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(hash.CompactRevision))
	if err != nil {
		return err
	}
	for _, kv := range oldest.Kvs {
		c.add("key at the compact revision %s", formatKey(kv))
	}
	_, err = root.Get(ctx, "any", clientv3.WithRev(hash.CompactRevision-1))
	c.add("read below the compact revision: %v", err)

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for resp := range root.Watch(ctx, "", clientv3.WithPrefix(), clientv3.WithRev(hash.CompactRevision+1), clientv3.WithPrevKV()) {
		if err := resp.Err(); err != nil {
			return err
		}
		for _, e := range resp.Events {
			c.add("event %v %s, previous %s", e.Type, formatKey(e.Kv), formatKey(e.PrevKv))
		}
		if n := len(resp.Events); n > 0 && resp.Events[n-1].Kv.ModRevision >= revision {
			return nil
		}
	}
	return fmt.Errorf("the watch ended before revision %d", revision)
}

func formatKey(kv *mvccpb.KeyValue) string {
	if kv == nil {
		return "none"
	}
	return fmt.Sprintf("%s=%s create=%d mod=%d version=%d lease=%x", formatBytes(kv.Key), formatBytes(kv.Value), kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease)
}

func formatBytes(b []byte) string {
	if len(b) > 40 {
		return fmt.Sprintf("(%d bytes, sha256 %.8x)", len(b), sha256.Sum256(b))
	}
	return fmt.Sprintf("%+q", b)
}

func (c *contents) readLeases(ctx context.Context, root *clientv3.Client) error {
	list, err := root.Leases(ctx)
	if err != nil {
		return err
	}
	first := len(*c)
	for _, l := range list.Leases {
		lease, err := root.TimeToLive(ctx, l.ID, clientv3.WithAttachedKeys())
		if err != nil {
			return err
		}
		if lease.GrantedTTL < 3600 {
			continue // snapshots of 0.9.0 and older have the short leases of their gateways
		}
		slices.SortFunc(lease.Keys, slices.Compare)
		c.add("lease %x granted=%d over-half-left=%t keys=%q", l.ID, lease.GrantedTTL, lease.TTL > lease.GrantedTTL/2, lease.Keys)
	}
	slices.Sort((*c)[first:])
	return nil
}

func (c *contents) readAuth(ctx context.Context, root, alice *clientv3.Client) error {
	status, err := root.AuthStatus(ctx)
	if err != nil {
		return err
	}
	c.add("auth enabled=%t revision=%d", status.Enabled, status.AuthRevision)
	users, err := root.UserList(ctx)
	if err != nil {
		return err
	}
	for _, name := range users.Users {
		user, err := root.UserGet(ctx, name)
		if err != nil {
			return err
		}
		c.add("user %s roles=%v", name, user.Roles)
	}
	roles, err := root.RoleList(ctx)
	if err != nil {
		return err
	}
	for _, name := range roles.Roles {
		role, err := root.RoleGet(ctx, name)
		if err != nil {
			return err
		}
		c.add("role %s", name)
		for _, p := range role.Perm {
			c.add("role %s may %v %q to %q", name, p.PermType, p.Key, p.RangeEnd)
		}
	}
	for _, key := range []string{"history/a", "large/1"} {
		_, err := alice.Get(ctx, key)
		c.add("alice reads %s: error %v", key, err)
	}
	return ctx.Err() // a timeout is no result of alice's reads
}

// requireEqual reports the first line in which the contents differ from want.
func (c contents) requireEqual(t *testing.T, when string, want contents) {
	t.Helper()
	got, want := append(slices.Clone(c), "(end)"), append(slices.Clone(want), "(end)")
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			t.Fatalf("the contents differ %s:\n got %s\nwant %s", when, got[i], want[i])
		}
	}
}
