/**
 * Finding 7: one connection requests an unlimited number of handshakes, each of which costs the
 * node a key exchange and a signature.
 */
import { ReplicatedStore } from "../../../apps/paxos/kv/replicatedStore.ts"
import { AttackedGroup, printAndExit } from "./attackedGroup.ts"
import { floodHandshakes } from "./handshakeFlood.ts"

const TRIES = 1_000
const group = await AttackedGroup.make(ReplicatedStore, "crash")
await group.startAll()
const [, port] = group.config.nodes[0]!.address.split(":")
const { signed, refused } = await floodHandshakes(Number(port), TRIES)
const served = signed === 0 ? "none" : signed > 0.9 * TRIES ? "all" : "some"
printAndExit({ served, refused: [...new Set(refused)] })
