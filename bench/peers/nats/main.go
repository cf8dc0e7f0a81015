// This program is the NATS JetStream server and load generator that bench/peers/peers.ts starts. To
// run a server, whose own cluster address must be the first of ROUTES:
//
//	nats serve FOLDER ADDRESS ROUTES
//
// With the arguments of bench/peers/load, it runs the load generator.
package main

import (
	"log"
	"net/url"
	"os"
	"strconv"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"quorate/bench/load"
)

const (
	subject = "news"
	start   = 20 * time.Second
)

func main() {
	log.SetFlags(0)
	if os.Args[1] == "serve" {
		serve(os.Args[2], os.Args[3], server.RoutesFromStr(os.Args[4]))
		return
	}
	options := load.Read()
	admin := connect(options.Addresses)
	config := nats.StreamConfig{
		Name:     "events",
		Subjects: []string{subject},
		Storage:  nats.FileStorage,
		Replicas: len(options.Addresses),
	}
	// Retry until the servers have elected a leader.
	for began := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		_, err := admin.AddStream(&config)
		if err == nil {
			break
		}
		if time.Since(began) > start {
			log.Fatal(err)
		}
	}
	payload := make([]byte, options.Bytes)
	load.Measure(options, func() load.Operation {
		stream := connect(options.Addresses)
		return func(int) error {
			published, err := stream.PublishAsync(subject, payload)
			if err != nil {
				return err
			}
			select {
			case <-published.Ok():
				return nil
			case err := <-published.Err():
				return err
			}
		}
	})
}

func connect(addresses []string) nats.JetStreamContext {
	connection, err := nats.Options{Servers: addresses}.Connect()
	if err != nil {
		log.Fatal(err)
	}
	stream, err := connection.JetStream()
	if err != nil {
		log.Fatal(err)
	}
	return stream
}

func serve(folder, address string, routes []*url.URL) {
	at, err := url.Parse("nats://" + address)
	if err != nil {
		log.Fatal(err)
	}
	node, err := server.NewServer(&server.Options{
		ServerName: address,
		Host:       at.Hostname(),
		Port:       portOf(at),
		JetStream:  true,
		StoreDir:   folder,
		// Sync each event before acknowledging it, as Quorate does. By default, NATS syncs later.
		SyncAlways: true,
		Cluster:    server.ClusterOpts{Name: "bench", Host: routes[0].Hostname(), Port: portOf(routes[0])},
		Routes:     routes,
	})
	if err != nil {
		log.Fatal(err)
	}
	node.Start()
	if !node.ReadyForConnections(start) {
		log.Fatal("timed out waiting for the NATS server to start")
	}
	node.WaitForShutdown()
}

func portOf(address *url.URL) int {
	port, err := strconv.Atoi(address.Port())
	if err != nil {
		log.Fatal(err)
	}
	return port
}
