// Runs a replica, or a client under load, of a counter that is replicated as in
// examples/counter/simple.ts, but with quorum calls of Gorums. A replica never reads its journal.
// bench/peers/gorumsPaxos.ts starts it. The plugins protoc-gen-go and protoc-gen-gorums wrote *.pb.go.
//
//	gorums-paxos PLACE ADDRESSES  a replica. With more arguments it is a client: see bench/peers/load
package main

import (
	"context"
	"fmt"
	"log"
	"net"
	"os"
	"strconv"
	"strings"

	"github.com/relab/gorums"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"quorate/bench/load"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) == 3 {
		serve(os.Args[1], strings.Split(os.Args[2], ","))
		return
	}
	options := load.Read()
	first := connect(options.Addresses[:1]).Nodes()[0].Context(context.Background())
	add := func(int) error {
		_, err := Add(first, &Added{Amount: 1})
		return err
	}
	// The replicas connect to each other first.
	if err := add(0); err != nil {
		log.Fatal(err)
	}
	load.Measure(options, add)
}

func connect(addresses []string) gorums.Configuration {
	config, err := gorums.NewConfig(
		gorums.WithNodeList(addresses),
		gorums.WithDialOptions(
			grpc.WithTransportCredentials(insecure.NewCredentials()),
			// Replicas start at the same time, so one may have to wait for another.
			grpc.WithDefaultCallOptions(grpc.WaitForReady(true)),
		),
	)
	if err != nil {
		log.Fatal(err)
	}
	return config
}

func serve(place string, addresses []string) {
	index, err := strconv.Atoi(place)
	if err != nil {
		log.Fatal(err)
	}
	listener, err := net.Listen("tcp", addresses[index])
	if err != nil {
		log.Fatal(err)
	}
	journal, err := open("journal-" + place)
	if err != nil {
		log.Fatal(err)
	}
	server := gorums.NewServer()
	RegisterCounterServer(server, &replica{
		journal:  journal,
		group:    connect(addresses).Context(context.Background()),
		agreed:   map[uint32]bool{},
		open:     map[uint32]chan int32{},
		accepted: map[uint32]*Slot{},
	})
	fmt.Println("serves")
	log.Fatal(server.Serve(listener))
}
