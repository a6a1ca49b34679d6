// Command client34 repeatedly puts a key with the client package of etcd 3.4, which older programs still
// use. For each request it prints one line: the start time in Unix nanoseconds, and "ok" or the error.
// It is a separate module, because that package cannot be linked together with the current client.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"strings"
	"time"

	"go.etcd.io/etcd/clientv3"
	"go.etcd.io/etcd/pkg/transport"
)

func main() {
	endpoints := flag.String("endpoints", "", "comma-separated client URLs")
	ca := flag.String("cacert", "", "CA certificates that the servers' certificates are verified against")
	key := flag.String("key", "client34", "key to put")
	within := flag.Duration("within", 2*time.Second, "timeout of a request")
	pause := flag.Duration("pause", 50*time.Millisecond, "pause between requests")
	aliveTime := flag.Duration("keepalive-time", 0, "time after which a silent server is pinged; 0 is never")
	aliveTimeout := flag.Duration("keepalive-timeout", 0, "time to wait for the response to a ping")
	flag.Parse()
	if err := run(strings.Split(*endpoints, ","), *ca, *key, *within, *pause, *aliveTime, *aliveTimeout); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(endpoints []string, ca, key string, within, pause, aliveTime, aliveTimeout time.Duration) error {
	config, err := transport.TLSInfo{TrustedCAFile: ca}.ClientConfig()
	if err != nil {
		return err
	}
	c, err := clientv3.New(clientv3.Config{Endpoints: endpoints, TLS: config, DialKeepAliveTime: aliveTime, DialKeepAliveTimeout: aliveTimeout})
	if err != nil {
		return err
	}
	defer c.Close()
	for {
		ctx, cancel := context.WithTimeout(context.Background(), within)
		began, outcome := time.Now(), "ok"
		if _, err := c.Put(ctx, key, ""); err != nil {
			outcome = err.Error()
		}
		cancel()
		if _, err := fmt.Println(began.UnixNano(), outcome); err != nil { // nobody listens any more
			return err
		}
		time.Sleep(pause)
	}
}
