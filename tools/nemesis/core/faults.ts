/** The faults of the nemesis. Each hits one node, lasts a while, and is over when it resolves. */
import { setTimeout as sleep } from "node:timers/promises"
import type { Prng } from "../../../src/base/prng.ts"
import type { Replica } from "../replica.ts"
import type { Network } from "./network.ts"

interface FaultContext {
  readonly network: Network
  readonly replica: Replica
  readonly random: Prng
  /** Finds the node that leads; 0: nobody does. */
  readonly leader: () => Promise<number>
  /** Tells a node to lead. Resolves when it has answered, or not in time. */
  readonly lead: (id: number) => Promise<void>
  /** Puts a new member in the place of this one. */
  readonly replace: (replica: Replica) => Promise<void>
}

const FAULT_MS_MAX = 4_000
const holdFault = (random: Prng): Promise<void> => sleep(random.below(FAULT_MS_MAX))
const getRoutes = ({ network, replica: { id } }: FaultContext) =>
  network.ways.filter(({ from, to }) => from === id || to === id)

const kill = async ({ replica, random }: FaultContext): Promise<void> => {
  await replica.kill()
  await holdFault(random)
  await replica.start()
}

export const FAULTS: { readonly [name: string]: (place: FaultContext) => Promise<void> } = {
  killed: kill,
  "killed as leader": kill,
  stopped: async ({ replica, random }) => {
    replica.signal("SIGSTOP")
    await holdFault(random)
    replica.signal("SIGCONT")
  },
  disconnected: async (place) => {
    for (const { proxy } of getRoutes(place)) proxy.cut()
  },
  // Nobody notices such a connection but by its silence.
  "half open": async (place) => {
    for (const { proxy } of getRoutes(place)) proxy.swallow()
    await holdFault(place.random)
  },
  // The node hears others, and nobody hears it.
  "cut off one way": async (place) => {
    const ways = getRoutes(place)
    for (const { from, proxy } of ways) {
      proxy.swallow(from === place.replica.id ? "up" : "down")
      proxy.admission = "swallow"
    }
    await holdFault(place.random)
    for (const { proxy } of ways) {
      proxy.admission = "pass"
      proxy.cut()
    }
  },
  // The leader may not have heard of the first order when the second one comes. It may even hear no
  // member for a while, and clients still ask it.
  "told to lead": async ({ network, replica, random, leader, lead }) => {
    const before = await leader()
    const isCut = ({ from, to }: { readonly from: number; readonly to: number }) =>
      from > 0 && (from === before || to === before)
    const cut = random.chance(500) ? network.ways.filter(isCut) : []
    for (const { proxy } of cut) proxy.swallow()
    await Promise.all([lead(replica.id), sleep(random.below(100)).then(() => lead(replica.id))])
    if (cut.length > 0) await holdFault(random)
  },
  replaced: ({ replica, replace }) => replace(replica),
  "disk full": async ({ replica, random }) => {
    await replica.fillDisk()
    await replica.kill()
    await holdFault(random)
    await replica.start()
  }
}
