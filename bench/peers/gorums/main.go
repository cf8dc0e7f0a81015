// This program is the github.com/relab/gorums node and load generator that bench/peers/peers.ts
// starts. With the arguments of bench/peers/load, it runs the load generator. To run a node:
//
//	gorums ADDRESS
package main

import (
	"context"
	"log"
	"net"
	"os"

	"github.com/relab/gorums"
	"github.com/relab/gorums/benchmark"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"quorate/bench/load"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) == 2 {
		serve(os.Args[1])
		return
	}
	options := load.Read()
	message := benchmark.Echo_builder{Payload: make([]byte, options.Bytes)}.Build()
	load.Measure(options, func() load.Operation {
		config, err := gorums.NewConfig(
			gorums.WithNodeList(options.Addresses),
			gorums.WithDialOptions(grpc.WithTransportCredentials(insecure.NewCredentials())),
		)
		if err != nil {
			log.Fatal(err)
		}
		calls := config.Context(context.Background())
		return func(int) error {
			_, err := benchmark.QuorumCall(calls, message).Majority()
			return err
		}
	})
}

func serve(address string) {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		log.Fatal(err)
	}
	log.Fatal(benchmark.NewBenchServer().Serve(listener))
}
