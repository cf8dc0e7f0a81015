// This program is the load generator that bench/peers/peers.ts starts. It sends puts to etcd, and
// follows the protocol of bench/peers/load. With an extra argument, it stays idle instead.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"quorate/bench/load"
)

const (
	keys  = 1000
	start = 20 * time.Second
)

func connect(endpoints []string, options ...grpc.DialOption) *clientv3.Client {
	config := clientv3.Config{Endpoints: endpoints, DialTimeout: start, DialOptions: options}
	client, err := clientv3.New(config)
	if err != nil {
		log.Fatal(err)
	}
	return client
}

// putLeaderFirst orders the endpoints for a client without etcd's round robin, which then uses the
// first one that responds. A follower would add a round trip, which Quorate's client also avoids.
func putLeaderFirst(ctx context.Context, client *clientv3.Client) []string {
	endpoints := client.Endpoints()
	for i, endpoint := range endpoints {
		limited, cancel := context.WithTimeout(ctx, time.Second)
		status, err := client.Status(limited, endpoint)
		cancel()
		if err == nil && status.Leader == status.Header.MemberId {
			endpoints[0], endpoints[i] = endpoint, endpoints[0]
			return endpoints
		}
	}
	log.Fatal("no member of etcd is the leader")
	return nil
}

func main() {
	log.SetFlags(0)
	options := load.Read()
	value := strings.Repeat("a", options.Bytes)
	put := func(ctx context.Context, client *clientv3.Client, number int) error {
		_, err := client.Put(ctx, fmt.Sprintf("key-%d", number%keys), value)
		return err
	}
	anyMember := connect(options.Addresses)
	// The first put waits for the cluster to elect a leader.
	first, cancel := context.WithTimeout(context.Background(), start)
	defer cancel()
	if err := put(first, anyMember, 0); err != nil {
		log.Fatal(err)
	}
	endpoints := putLeaderFirst(first, anyMember)
	load.Measure(options, func() load.Operation {
		client := connect(endpoints, grpc.WithDisableServiceConfig())
		if len(os.Args) > 6 {
			return func(int) error {
				time.Sleep(time.Second)
				return nil
			}
		}
		return func(number int) error { return put(context.Background(), client, number) }
	})
}
