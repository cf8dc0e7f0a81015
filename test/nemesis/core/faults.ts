/** The process and network faults that several nemesis scenarios share. */
import type { Network } from "./network.ts"
import type { Process } from "./process.ts"
import type { Fault, Target } from "./target.ts"

type ProxiedTarget = Target & { readonly network: Network }

const DELAY_MS_MAX = 900
/** Link delays are redrawn this many times per fault. */
const DELAY_CHANGES = 8

const pickNode = ({ run, mayCrash }: Target): Process => run.random.pick(mayCrash)

const crash = async (target: Target, node: Process): Promise<void> => {
  await node.kill()
  await target.hold()
  await node.start()
}

export const kill: Fault<Target> = (target) => crash(target, pickNode(target))

export const killLeader: Fault<Target> = async (target) =>
  crash(target, (await target.leader()) ?? pickNode(target))

export const pause: Fault<Target> = async (target) => {
  const node = await target.pickLikelyLeader()
  node.signal("SIGSTOP")
  await target.hold()
  node.signal("SIGCONT")
}

export const restartAll: Fault<Target> = async ({ nodes }) => {
  await Promise.all(nodes.map((node) => node.kill()))
  await Promise.all(nodes.map((node) => node.start()))
  return { availableMs: performance.now() }
}

export const diskFull: Fault<Target> = async (target) => {
  const node = pickNode(target)
  await node.fillDisk()
  await crash(target, node)
}

/** Resets all connections of a node. */
export const disconnect: Fault<ProxiedTarget> = async (target) => {
  for (const { proxy } of target.network.routesOf(pickNode(target).id)) proxy.cut()
}

/** Silently drops all bytes on a node's open connections, which only a timeout can detect. */
export const halfOpen: Fault<ProxiedTarget> = async (target) => {
  for (const { proxy } of target.network.routesOf(pickNode(target).id)) proxy.swallow()
  await target.hold()
}

/** Drops the bytes that a node sends, while the node continues to receive. */
export const partitionOneWay: Fault<ProxiedTarget> = async (target) => {
  const { id } = pickNode(target)
  const routes = target.network.routesOf(id)
  for (const { from, proxy } of routes) {
    proxy.swallow(from === id ? "up" : "down")
    proxy.admission = "swallow"
  }
  await target.hold()
  for (const { proxy } of routes) {
    proxy.admission = "pass"
    proxy.cut()
  }
}

/** Delays random links between nodes. The clients must make progress despite the delays. */
export const delayLinks: Fault<ProxiedTarget> = async ({ run, nodes, network }) => {
  const { random } = run
  const setDelays = (delayMs: () => number): void => {
    for (const from of nodes) for (const to of nodes) network.delay(from.id, to.id, delayMs())
  }
  for (let change = 0; change < DELAY_CHANGES; change++) {
    setDelays(() => (random.chance(300) ? random.below(DELAY_MS_MAX) : 0))
    await run.sleep(random.below(2 * DELAY_MS_MAX))
  }
  await run.clients.waitForProgress()
  setDelays(() => 0)
}
