// Worker is the program of the tutorial. It registers itself with a lease, follows its configuration, and campaigns
// to lead the workers. It uses only etcd's client, and has no retries of its own.
package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

const (
	configPrefix = "/config/"
	leaseSeconds = 30
)

func main() {
	log.SetFlags(0)
	if len(os.Args) != 2 {
		log.Fatal("usage: worker NAME")
	}
	log.SetPrefix(os.Args[1] + ": ")
	err := run(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	log.Print("stopped")
}

// run returns nil after a signal, and an error if the worker loses its lease or its watch.
func run(name string) error {
	endpoints := cmp.Or(os.Getenv("ETCDCTL_ENDPOINTS"), "127.0.0.1:2379")
	client, err := clientv3.NewFromURLs(strings.Split(endpoints, ","))
	if err != nil {
		return err
	}
	defer client.Close()

	// The session keeps a lease alive. Close revokes the lease, which deletes the registration and ends the leadership.
	session, err := concurrency.NewSession(client, concurrency.WithTTL(leaseSeconds))
	if err != nil {
		return err
	}
	defer session.Close()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	_, err = client.Put(ctx, "/workers/"+name, "running", clientv3.WithLease(session.Lease()))
	if err != nil {
		return err
	}
	log.Print("registered")

	failed := make(chan error, 2)
	go func() { failed <- followConfig(ctx, client) }()
	go func() {
		err := concurrency.NewElection(session, "/leader").Campaign(ctx, name)
		if err != nil {
			failed <- err
			return
		}
		log.Print("leading")
	}()
	select {
	case <-session.Done():
		return errors.New("the lease has expired")
	case err = <-failed:
		if ctx.Err() != nil {
			return nil
		}
		return err
	}
}

// followConfig prints the configuration, and then each change. The watch begins after the revision of the list, so it
// misses no change. It always returns an error.
func followConfig(ctx context.Context, client *clientv3.Client) error {
	list, err := client.Get(ctx, configPrefix, clientv3.WithPrefix())
	if err != nil {
		return err
	}
	for _, kv := range list.Kvs {
		log.Printf("%s is %q", kv.Key, kv.Value)
	}
	for changes := range client.Watch(ctx, configPrefix, clientv3.WithPrefix(), clientv3.WithRev(list.Header.Revision+1)) {
		if changes.Err() != nil {
			return fmt.Errorf("watch: %w", changes.Err())
		}
		for _, event := range changes.Events {
			if event.Type == clientv3.EventTypeDelete {
				log.Printf("%s was deleted", event.Kv.Key)
			} else {
				log.Printf("%s is %q", event.Kv.Key, event.Kv.Value)
			}
		}
	}
	return errors.New("the watch has ended")
}
