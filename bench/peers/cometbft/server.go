package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	abci "github.com/cometbft/cometbft/abci/types"
	"github.com/cometbft/cometbft/config"
	"github.com/cometbft/cometbft/crypto/ed25519"
	"github.com/cometbft/cometbft/libs/log"
	"github.com/cometbft/cometbft/node"
	"github.com/cometbft/cometbft/p2p"
	"github.com/cometbft/cometbft/privval"
	"github.com/cometbft/cometbft/proxy"
	"github.com/cometbft/cometbft/types"
)

// tune applies the fastest settings that we found, none of which weakens durability or safety.
func tune(c *config.Config) {
	// Start the next height at once, but only if there is a transaction for it.
	c.Consensus.TimeoutCommit = 0
	c.Consensus.CreateEmptyBlocks = false
	// The gossip routines poll at this interval, so each message delay includes a part of it.
	c.Consensus.PeerGossipSleepDuration = 2 * time.Millisecond
	// Under load, this doubles the throughput compared with no delay. Longer delays only add latency.
	c.P2P.FlushThrottleTimeout = 200 * time.Microsecond
	c.P2P.SendRate, c.P2P.RecvRate = 1<<30, 1<<30
	c.P2P.MaxPacketMsgPayloadSize = 1 << 16
	// The application accepts every transaction, and nobody queries old ones.
	c.Mempool.Recheck = false
	c.TxIndex.Indexer = "null"
	c.Storage.DiscardABCIResponses = true
}

// store keeps its state in memory, as Quorate's PBFT does. CometBFT restores it by replaying blocks.
// It reports no hash of its state, because each new hash would cost an extra, empty block.
type store struct {
	abci.BaseApplication
	values map[string][]byte
}

func (s *store) FinalizeBlock(ctx context.Context, block *abci.FinalizeBlockRequest) (*abci.FinalizeBlockResponse, error) {
	for _, tx := range block.Txs {
		key, value, _ := bytes.Cut(tx[numberBytes:], []byte("="))
		s.values[string(key)] = value
	}
	return s.BaseApplication.FinalizeBlock(ctx, block)
}

// keyOf derives a node's key from its index, so that the nodes need no shared files.
func keyOf(index int) ed25519.PrivKey { return ed25519.GenPrivKeyFromSecret([]byte{byte(index)}) }

func serve(self int, folder, address string, peerAddresses []string) {
	c := config.DefaultConfig().SetRoot(folder)
	config.EnsureRoot(folder)
	genesis := &types.GenesisDoc{ChainID: "bench", GenesisTime: time.Unix(1, 0)}
	var peers []string
	for i, at := range peerAddresses {
		key := keyOf(i).PubKey()
		genesis.Validators = append(genesis.Validators, types.GenesisValidator{PubKey: key, Power: 1})
		// Two nodes that dial each other at once can both drop the connection as a duplicate.
		if i < self {
			peers = append(peers, fmt.Sprintf("%s@%s", p2p.PubKeyToID(key), at))
		}
	}
	check(genesis.SaveAs(c.GenesisFile()))
	c.RPC.ListenAddress, c.P2P.ListenAddress = "tcp://"+address, "tcp://"+peerAddresses[self]
	c.P2P.PersistentPeers = strings.Join(peers, ",")
	c.P2P.PersistentPeersMaxDialPeriod = time.Second
	c.P2P.PexReactor, c.P2P.AddrBookStrict, c.P2P.AllowDuplicateIP = false, false, true
	tune(c)
	validator, err := node.NewNode(
		context.Background(),
		c,
		privval.NewFilePV(keyOf(self), c.PrivValidatorKeyFile(), c.PrivValidatorStateFile()),
		&p2p.NodeKey{PrivKey: keyOf(self)},
		proxy.NewConsensusSyncLocalClientCreator(&store{values: map[string][]byte{}}),
		node.DefaultGenesisDocProviderFunc(c),
		config.DefaultDBProvider,
		node.DefaultMetricsProvider(c.Instrumentation),
		log.NewFilter(log.NewTMLogger(os.Stderr), log.AllowError()),
	)
	check(err)
	check(validator.Start())
	validator.Wait()
}
