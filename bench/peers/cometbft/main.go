// This program is the CometBFT validator and load generator that bench/peers/peers.ts starts. To run
// the validator with the zero-based INDEX in PEER_ADDRESSES:
//
//	cometbft serve INDEX FOLDER ADDRESS PEER_ADDRESSES
//
// With the arguments of bench/peers/load, it runs the load generator. That sends transactions over
// WebSockets without waiting for responses, and completes them when one node announces their block.
// All clients share that subscription.
package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/cometbft/cometbft/libs/json"
	coretypes "github.com/cometbft/cometbft/rpc/core/types"
	"github.com/cometbft/cometbft/rpc/jsonrpc/client"
	"github.com/cometbft/cometbft/types"
	"quorate/bench/load"
)

const (
	keys = 1000
	// A transaction starts with a unique number, because the mempool drops duplicates.
	numberBytes = 8
	start       = 60 * time.Second
)

func main() {
	log.SetFlags(0)
	if os.Args[1] == "serve" {
		index, err := strconv.Atoi(os.Args[2])
		check(err)
		serve(index, os.Args[3], os.Args[4], strings.Split(os.Args[5], ","))
		return
	}
	options := load.Read()
	ctx, origin := context.Background(), rand.Uint64()
	var pending sync.Map
	blocks := connect(options.Addresses[0], func(event []byte) { complete(event, &pending) })
	check(blocks.Subscribe(ctx, types.EventQueryNewBlock.String()))
	value := strings.Repeat("a", options.Bytes)
	put := func(node *client.WSClient, number int) error {
		unique, done := origin+uint64(number), make(chan struct{})
		pending.Store(unique, done)
		tx := fmt.Appendf(binary.BigEndian.AppendUint64(nil, unique), "key-%d=%s", number%keys, value)
		check(node.Call(ctx, "broadcast_tx_async", map[string]any{"tx": tx}))
		<-done
		return nil
	}
	check(put(connect(options.Addresses[0], func([]byte) {}), 0))
	load.Measure(options, func() load.Operation {
		var nodes []*client.WSClient
		for _, address := range options.Addresses {
			nodes = append(nodes, connect(address, func([]byte) {}))
		}
		return func(number int) error { return put(nodes[number%len(nodes)], number) }
	})
}

// connect opens a WebSocket once the node has left its block sync, during which it rejects transactions.
func connect(address string, receive func(result []byte)) *client.WSClient {
	status, err := client.New("tcp://" + address)
	check(err)
	for began := time.Now(); ; time.Sleep(100 * time.Millisecond) {
		var result coretypes.ResultStatus
		_, err := status.Call(context.Background(), "status", map[string]any{}, &result)
		if err == nil && !result.SyncInfo.CatchingUp {
			break
		}
		if time.Since(began) > start {
			log.Fatalf("timed out waiting for %s to start (%v)", address, err)
		}
	}
	node, err := client.NewWS("tcp://"+address, "/websocket")
	check(err)
	check(node.Start())
	go func() {
		for response := range node.ResponsesCh {
			if response.Error != nil {
				log.Fatal(response.Error)
			}
			receive(response.Result)
		}
	}()
	return node
}

// complete completes the transactions of the block that an event announces.
func complete(result []byte, pending *sync.Map) {
	var event coretypes.ResultEvent
	check(json.Unmarshal(result, &event))
	if data, ok := event.Data.(types.EventDataNewBlock); ok {
		for _, tx := range data.Block.Txs {
			if done, ok := pending.LoadAndDelete(binary.BigEndian.Uint64(tx)); ok {
				close(done.(chan struct{}))
			}
		}
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
