// Command client34 puts a key again and again through the client package of etcd 3.4, as old
// programs still do, and writes a line for each call: when it began, in nanoseconds of Unix
// time, and "ok" or the error. It is a module of its own since that package cannot be linked
// together with today's.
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
	endpoints := flag.String("endpoints", "", "URLs, comma-separated")
	ca := flag.String("cacert", "", "authority of the servers' certificates")
	key := flag.String("key", "client34", "key to put")
	within := flag.Duration("within", 2*time.Second, "longest time for a call")
	pause := flag.Duration("pause", 50*time.Millisecond, "time between calls")
	aliveTime := flag.Duration("keepalive-time", 0, "time after which a silent server is pinged; 0 is never")
	aliveTimeout := flag.Duration("keepalive-timeout", 0, "time that it has to answer")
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
