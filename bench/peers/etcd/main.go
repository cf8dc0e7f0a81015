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
	"quorate/bench/load"
)

const (
	keys  = 1000
	start = 20 * time.Second
)

func main() {
	log.SetFlags(0)
	options := load.Read()
	client, err := clientv3.New(clientv3.Config{Endpoints: options.Addresses, DialTimeout: start})
	if err != nil {
		log.Fatal(err)
	}
	value := strings.Repeat("a", options.Bytes)
	put := func(ctx context.Context, number int) error {
		_, err := client.Put(ctx, fmt.Sprintf("key-%d", number%keys), value)
		return err
	}
	// The first put waits for the cluster to elect a leader.
	first, cancel := context.WithTimeout(context.Background(), start)
	defer cancel()
	if err := put(first, 0); err != nil {
		log.Fatal(err)
	}
	call := func(number int) error { return put(context.Background(), number) }
	if len(os.Args) > 5 {
		call = func(int) error {
			time.Sleep(time.Second)
			return nil
		}
	}
	load.Measure(options, call)
}
