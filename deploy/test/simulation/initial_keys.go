package simulation

import (
	"context"
	"os"
	"path/filepath"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/gatewayd"
)

const (
	initialPrefix = "initial/"
	initialFile   = initialPrefix + "a: 1\n" + initialPrefix + "b: 2\n"
	initialCount  = 2
)

func (w *world) initialKeysPath() string { return filepath.Join(w.dir, "initial-keys") }

func (w *world) writeInitialKeys() {
	check(os.WriteFile(w.initialKeysPath(), []byte(initialFile), 0o600))
}

func (w *world) configureInitialKeys(c *gatewayd.Config) {
	if w.settings.InitialKeys {
		c.InitialKeys = w.initialKeysPath()
	}
}

// deleteInitialKeys is the first request after the faults of the first start. It must find all initial keys, written by
// one transaction. It deletes them, while other gateways may still be about to propose theirs.
func (o *operator) deleteInitialKeys() {
	if !o.settings.InitialKeys {
		return
	}
	o.until("the initial keys", func(ctx context.Context) error {
		resp, err := o.client.Get(ctx, initialPrefix, clientv3.WithPrefix())
		if err == nil && (resp.Count != initialCount || resp.Header.Revision != 2) {
			o.fail("the new cluster serves %d initial keys at revision %d", resp.Count, resp.Header.Revision)
		}
		return err
	})
	o.until("the deletion of the initial keys", func(ctx context.Context) error {
		_, err := o.client.Delete(ctx, initialPrefix, clientv3.WithPrefix())
		return err
	})
}

// checkInitialKeysStayDeleted fails if a restart, a repair or a restore has loaded the file again.
func (o *operator) checkInitialKeysStayDeleted() {
	if !o.settings.InitialKeys {
		return
	}
	o.deadline = time.Now().Add(serviceWithin)
	o.until("a read of the initial keys", func(ctx context.Context) error {
		resp, err := o.client.Get(ctx, initialPrefix, clientv3.WithPrefix())
		if err == nil && resp.Count != 0 {
			o.fail("the cluster has %d initial keys after their deletion", resp.Count)
		}
		return err
	})
}
