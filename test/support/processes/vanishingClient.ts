/**
 * Opens a stream with a standard client, and then takes down the network, so that the node receives
 * neither a FIN nor an RST. Run this in a network namespace of its own.
 */
import { execSync } from "node:child_process"
import { createClient } from "@connectrpc/connect"
import { createGrpcTransport } from "@connectrpc/connect-node"
import { Console, Layer, ManagedRuntime, Stream } from "effect"
import { NodeGroup } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { Feed as FeedService } from "../golden/ts/feed/v1/feed_pb.ts"
import { Feed } from "../golden/ts/feed/v1/feed_quorate.ts"

const address = "127.0.0.1:7001"
const quiet = () =>
  Stream.ensuring(Stream.concat(Stream.make({}), Stream.never), Console.log("released"))
const FeedNode = Feed.protocol({ watch: quiet, follow: quiet, total: ({ wait }) => wait })
const member = NodeGroup.layerMember(
  { group: "feed", faults: "crash", f: 0, durable: false, nodes: [{ id: 1, address }] },
  1
)

execSync("ip link set lo up")
await ManagedRuntime.make(Layer.provide(Replica.layer(FeedNode), member)).context()
const feed = createClient(FeedService, createGrpcTransport({ baseUrl: `http://${address}` }))
await feed.follow({})[Symbol.asyncIterator]().next()
// TCP retransmits unacknowledged data instead of probing, so wait until there is none.
while (/^ESTAB +\d+ +[1-9]/m.test(execSync("ss --tcp", { encoding: "utf8" })));
execSync("ip link set lo down")
console.log("vanished")
