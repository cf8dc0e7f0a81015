/**
 * Broadcasts a string of each given size with a stock Connect client, and prints whether it was
 * delivered intact. The first two arguments are the transport's package and the node's address.
 */
import { createClient } from "@connectrpc/connect"
import { ReliableBroadcast } from "../../../apps/reliable-broadcast/gen/rb/v1/broadcast_pb.ts"

const [library, address, ...sizes] = process.argv.slice(2)
const { createConnectTransport } = await import(`@connectrpc/${library}`)
const transport = createConnectTransport({ baseUrl: `http://${address}`, httpVersion: "2" })
const client = createClient(ReliableBroadcast, transport)
for (const bytes of sizes) {
  const text = "".padEnd(Number(bytes), "0123456789")
  console.log((await client.broadcast({ text }, { timeoutMs: 300_000 })).text === text)
}
