/**
 * Faults that start at random times. A run plans them in advance, as plain data, so that the
 * shrinker can replay a failing run with a subset of them.
 *
 * To add a kind of fault, add an entry to `FAULTS` that defines its frequency, its random
 * parameters, its description in reports, and its effect on the run.
 */
import type { NodeId } from "../../../base/NodeId.ts"
import type { Prng } from "../../../base/prng.ts"
import type { SimClient } from "../client/simClient.ts"
import { type Endpoint, formatEndpoint, formatPair } from "../network/endpoints.ts"
import { drawLinkFault, formatLinkFault } from "../network/linkFaults.ts"
import type { SimLinks } from "../network/simLinks.ts"
import type { Network } from "../network/simNetwork.ts"
import type { SimHost } from "../replica/simHost.ts"
import type { VirtualTime } from "../time/virtualTime.ts"
import type { FaultLog } from "./faultLog.ts"
import type { Outages } from "./outages.ts"
import { TIMED_FAULTS } from "./strategies.ts"

/** Determines which faults a run can have. Times are in virtual milliseconds. */
export interface FaultOptions {
  readonly nodes: ReadonlyArray<NodeId>
  readonly clients: ReadonlyArray<Endpoint>
  /** Nodes that may crash. */
  readonly crashing: ReadonlyArray<NodeId>
  /** Nodes that lose their disk, once each. */
  readonly losingDisk: ReadonlyArray<NodeId>
  /**
   * Whether a node may continue permanently with an empty or stale disk. Such a node has forgotten
   * its votes and may contradict them, and some peers may not notice. Only a Byzantine group
   * tolerates that.
   */
  readonly amnesia: boolean
  /** Nodes that restart from a stale disk after the faults end, once all members are connected. */
  readonly restored: ReadonlyArray<NodeId>
  /** Whether nodes have disks. */
  readonly durable: boolean
  /** Faults begin at `fromMs` and end at `untilMs`. */
  readonly fromMs: number
  readonly untilMs: number
  /** Longest time between two faults. */
  readonly gapMsMax: number
  /** Longest time that a crashed node stays down. */
  readonly downMsMax: number
  /** Whether the run uses the `links` network, which has additional faults. */
  readonly links?: boolean
  /** Forces long link delays, which otherwise occur in one run in three. */
  readonly delays?: boolean
}

/** The components of a run that faults act on. */
export interface FaultTargets {
  readonly time: VirtualTime
  /** One network for each membership that the group has during the run. */
  readonly networks: ReadonlyArray<
    Pick<Network, "cut" | "mute" | "delay" | "heal"> & Partial<SimLinks>
  >
  readonly hosts: ReadonlyArray<SimHost>
  readonly outages: Outages
  readonly clients: ReadonlyArray<SimClient>
}

interface FaultKind<Drawn> {
  /** Returns the frequency relative to other kinds, or 0 to exclude this kind from the draw. */
  readonly weight: (run: FaultOptions) => number
  readonly draw: (random: Prng, run: FaultOptions) => Drawn
  /** Returns the part of the fault that `downMax` allows now, if the fault takes nodes down. */
  readonly admit?: (drawn: Drawn, outages: Outages) => Drawn | undefined
  /** Describes the fault for a report, such as "node 2 lost its disk". */
  readonly describe: (drawn: Drawn) => string
  readonly inject: (drawn: Drawn, run: FaultTargets, onStrike: () => void) => void
  /** Set if the fault strikes later or never, and so calls `onStrike` itself. */
  readonly isDeferred?: true
}
const defineFault = <Drawn extends object>(fault: FaultKind<Drawn>): FaultKind<Drawn> => fault

const admitNode = <Drawn extends { readonly node: NodeId }>(drawn: Drawn, outages: Outages) =>
  outages.allows(drawn.node) ? drawn : undefined

const FAULTS = {
  /** Some pairs of endpoints lose their connections and cannot reconnect for a while. */
  partition: defineFault({
    weight: () => 61,
    draw: (random, run) => ({ apartMs: drawPartitionMs(random), pairs: drawPairs(random, run) }),
    describe: ({ pairs, apartMs }) => `partition for ${apartMs} ms between ${formatPairs(pairs)}`,
    inject: ({ pairs, apartMs }, { networks }) => {
      for (const network of networks) for (const [a, b] of pairs) network.cut(a, b, apartMs)
    }
  }),
  /** One direction of a connection loses all messages. Both ends still see it as open. */
  partitionOneWay: defineFault({
    weight: () => 4,
    draw: (random, { nodes, clients }) => {
      const from = random.pick(nodes)
      const to = random.pick([...nodes, ...clients].filter((end) => end !== from))
      return { from, to, muteMs: drawPartitionMs(random) }
    },
    describe: ({ from, to, muteMs }) =>
      `messages from ${formatEndpoint(from)} to ${formatEndpoint(to)} were lost for ${muteMs} ms`,
    inject: ({ from, to, muteMs }, { networks }) => {
      for (const network of networks) network.mute(from, to, muteMs)
    }
  }),
  /** One direction of a link delivers its messages late, but completely and in order. */
  delay: defineFault({
    // Delays overlap the other faults, so they have their own schedule in `planFaults`.
    weight: () => 0,
    draw: (random, { nodes, clients, fromMs, untilMs }) => {
      const ends = nodes.length === 1 || random.chance(150) ? [...nodes, ...clients] : nodes
      const node = random.pick(nodes)
      const other = random.pick(ends.filter((end) => end !== node))
      const [from, to] = random.chance(500) ? [node, other] : [other, node]
      const forMs = Math.min(200 + random.below(random.chance(100) ? 2800 : 600), untilMs - fromMs)
      // Most delays hold all messages until they end. The others are a sustained high latency.
      return { from, to, forMs, delayMs: random.chance(750) ? forMs : Math.ceil(forMs / 2) }
    },
    describe: ({ from, to, delayMs, forMs }) =>
      `messages from ${formatEndpoint(from)} to ${formatEndpoint(to)} ` +
      `were delayed by up to ${delayMs} ms, ` +
      `for ${forMs} ms`,
    inject: ({ from, to, delayMs, forMs }, { networks, time }) => {
      const delay = { delayMs, untilMs: time.nowMs + forMs }
      for (const network of networks) network.delay(from, to, delay)
    }
  }),
  /** Hosts are killed, and restart from whatever survived on their disks. */
  crash: defineFault({
    weight: ({ crashing }) => (crashing.length > 0 ? 25 : 0),
    draw: (random, { crashing, downMsMax }) => {
      const nodes = random.chance(120) ? crashing : [random.pick(crashing)]
      return { nodes: nodes.map((node) => ({ node, downMs: 20 + random.below(downMsMax) })) }
    },
    admit: ({ nodes }, outages) => {
      const admitted = outages.admit(nodes.map(({ node }) => node))
      if (admitted.length === 0) return undefined
      return { nodes: nodes.filter(({ node }) => admitted.includes(node)) }
    },
    describe: ({ nodes }) =>
      nodes
        .map(({ node, downMs }) => `node ${node} crashed and restarted after ${downMs} ms`)
        .join(", "),
    inject: ({ nodes }, run) => {
      for (const { node, downMs } of nodes) getHost(run, node).restart(downMs)
    }
  }),
  /** The next disk write fails, so the node halts and is restarted. */
  diskError: defineFault({
    weight: ({ durable, crashing }) => (durable && crashing.length > 0 ? 3 : 0),
    draw: (random, { crashing, downMsMax }) => ({
      node: random.pick(crashing),
      downMs: 20 + random.below(downMsMax)
    }),
    admit: admitNode,
    describe: ({ node }) => `the next disk write on node ${node} failed`,
    inject: ({ node, downMs }, run) => getHost(run, node).failDisk(downMs)
  }),
  /** The disk completes no fsync for a while. */
  diskStall: defineFault({
    weight: ({ durable }) => (durable ? 2 : 0),
    draw: (random, { nodes }) => ({
      node: random.pick(nodes),
      stallMs: 200 + random.below(2500)
    }),
    describe: ({ node, stallMs }) => `the disk of node ${node} stalled for ${stallMs} ms`,
    inject: ({ node, stallMs }, run) =>
      getHost(run, node).forEachNode((replica) => replica.stallDisk(stallMs))
  }),
  /**
   * A node restarts with an empty disk. If `reinitialize` is set, an operator reinitializes the
   * node.
   */
  diskLoss: defineFault({
    // `planFaults` schedules this separately, once for each node that may lose its disk.
    weight: () => 0,
    draw: (random, { losingDisk, downMsMax, amnesia }) => ({
      node: random.pick(losingDisk),
      downMs: 20 + random.below(downMsMax),
      reinitialize: random.chance(500) && amnesia
    }),
    admit: admitNode,
    describe: ({ node, reinitialize }) =>
      `node ${node} lost its disk${reinitialize ? " and restarted as a new node" : ""}`,
    inject: ({ node, downMs, reinitialize }, run) =>
      getHost(run, node).loseDisk(downMs, reinitialize)
  }),
  /** A node restarts from a stale copy of its disk. See `SimHost.rollBackDisk`. */
  diskRollback: defineFault({
    // Like `diskLoss`, this is scheduled separately.
    weight: () => 0,
    draw: (random, { losingDisk, downMsMax, amnesia }) => ({
      node: random.pick(losingDisk),
      ageMs: 200 + random.below(2300),
      downMs: 20 + random.below(amnesia ? downMsMax : 100),
      backMs: amnesia ? 0 : ROLLBACK_MS
    }),
    describe: ({ node, ageMs }) =>
      `the disk of node ${node} was rolled back to a copy from ${ageMs} ms earlier`,
    inject: ({ node, ...times }, run, onStrike) => getHost(run, node).rollBackDisk(times, onStrike),
    isDeferred: true
  }),
  /** A client's process is killed, or its program is interrupted. */
  clientCrash: defineFault({
    weight: () => 3,
    draw: (random, { clients }) => ({
      client: random.pick(clients),
      interrupted: random.chance(500)
    }),
    describe: ({ client, interrupted }) =>
      `${formatEndpoint(client)} ${interrupted ? "was interrupted" : "crashed"}`,
    inject: ({ client, interrupted }, { clients }) => {
      for (const candidate of clients) {
        if (candidate.endpoint !== client) continue
        if (interrupted) candidate.interrupt()
        else candidate.kill()
      }
    }
  }),
  /** A fault that only the `links` network has. */
  link: defineFault({
    weight: ({ links }) => (links === true ? 50 : 0),
    draw: (random, { nodes, clients }) => drawLinkFault(random, nodes, clients),
    describe: formatLinkFault,
    inject: (fault, { networks }) => {
      for (const network of networks) network.injectFault?.(fault)
    }
  })
}

/** The time after the faults end by which all members are running and connected. */
const HEALED_MS = 500
/**
 * How long a node runs on a stale disk. This must exceed `startWaitMs`, the longest time that a
 * starting node waits for its peers, so that a node that misses the rollback has time to start.
 */
const ROLLBACK_MS = 2500
/** At this maximum, about half of the links among five nodes are delayed at once. */
const DELAYS_PER_NODE_MAX = 16

/** The time after the faults end by which a rolled-back node has its newest disk again. */
export const RESTORED_MS = HEALED_MS + ROLLBACK_MS + 100

type Faults = typeof FAULTS
type Kind = keyof Faults
export type PlannedFault = {
  [K in Kind]: {
    readonly atMs: number
    readonly kind: K
    readonly drawn: ReturnType<Faults[K]["draw"]>
  }
}[Kind]

const getFaultKind = ({ kind }: PlannedFault) => FAULTS[kind] as unknown as FaultKind<unknown>

/** Derives a run's fault schedule from the seed. */
export const planFaults = (random: Prng, run: FaultOptions): ReadonlyArray<PlannedFault> => {
  const { fromMs, untilMs } = run
  const weights = TIMED_FAULTS.map((kind) => FAULTS[kind].weight(run))
  const total = weights.reduce((sum, weight) => sum + weight, 0)
  const pick = (): Kind => {
    let roll = random.below(total)
    return TIMED_FAULTS.find((_, i) => (roll -= weights[i]!) < 0)!
  }
  const plan = (atMs: number, kind: Kind, options: FaultOptions): PlannedFault =>
    ({ atMs, kind, drawn: FAULTS[kind].draw(random, options) }) as PlannedFault
  const planned: Array<PlannedFault> = []
  for (let atMs = fromMs; atMs < untilMs; atMs += 1 + random.below(run.gapMsMax)) {
    planned.push(plan(atMs, pick(), run))
  }
  for (const node of run.losingDisk) {
    const atMs = fromMs + random.below(untilMs - fromMs)
    const kind = run.amnesia && random.chance(500) ? "diskRollback" : "diskLoss"
    planned.push(plan(atMs, kind, { ...run, losingDisk: [node] }))
  }
  for (const node of run.restored) {
    const fault = plan(0, "diskRollback", { ...run, amnesia: false, losingDisk: [node] })
    const { ageMs } = fault.drawn as { readonly ageMs: number }
    planned.push({ ...fault, atMs: untilMs + HEALED_MS - ageMs })
  }
  // Delays are drawn last, so that enabling or disabling them does not change the other faults.
  const isDelayed = random.chance(333) || run.delays === true
  const delays = isDelayed ? (1 + random.below(DELAYS_PER_NODE_MAX)) * run.nodes.length : 0
  const starts = Array.from({ length: delays }, () => fromMs + random.below(untilMs - fromMs))
  for (const atMs of starts.sort((a, b) => a - b)) {
    planned.push(plan(atMs, "delay", { ...run, fromMs: atMs }))
  }
  // A random partition may put every endpoint on the same side.
  return planned.filter((it) => it.kind !== "partition" || it.drawn.pairs.length > 0)
}

export const startFaults = (
  run: FaultTargets,
  planned: ReadonlyArray<PlannedFault>,
  log: FaultLog
): void => {
  for (const fault of log.plan(planned)) {
    run.time.after(fault.atMs, () => {
      const { admit = (drawn) => drawn, describe, inject, isDeferred } = getFaultKind(fault)
      const drawn = admit(fault.drawn, run.outages)
      if (drawn === undefined) return
      const onStrike = () => log.add(fault.position, fault.kind, describe(drawn))
      if (!isDeferred) onStrike()
      inject(drawn, run, onStrike)
    })
  }
}

const getHost = ({ hosts }: FaultTargets, node: NodeId): SimHost =>
  hosts.find((host) => host.node === node)!

const drawPartitionMs = (random: Prng): number => random.below(random.chance(250) ? 3000 : 300)

type Pairs = ReadonlyArray<readonly [Endpoint, Endpoint]>

/** Draws the links to cut: a single link, all links of one node, or a network partition. */
const drawPairs = (random: Prng, { nodes, clients }: FaultOptions): Pairs => {
  const node = random.pick(nodes)
  const roll = random.below(61)
  if (roll < 6) return drawPartition(random, nodes, clients)
  const others = [...nodes, ...clients].filter((end) => end !== node)
  if (roll < 13) return others.map((end) => [node, end])
  return [[node, random.pick(roll < 27 ? clients : others)]]
}

/**
 * Draws a partition that splits the nodes into two or three components, or into a ring in which
 * each node reaches only its two neighbors. One node may act as a bridge that reaches everyone. A
 * client is placed in one component, or at one position in the ring.
 */
const drawPartition = (
  random: Prng,
  nodes: ReadonlyArray<NodeId>,
  clients: ReadonlyArray<Endpoint>
): Pairs => {
  const order = random.shuffled(nodes)
  const ring = random.chance(250)
  const groups = ring ? order.length : 2 + random.below(2)
  const bridge = random.chance(300) ? order[0] : undefined
  const groupOf = new Map<Endpoint, number>()
  for (const [i, node] of order.entries()) groupOf.set(node, i % groups)
  for (const client of clients) groupOf.set(client, random.below(groups))
  const isSeparated = (a: Endpoint, b: Endpoint): boolean => {
    if (a === bridge || b === bridge) return false
    const steps = Math.abs(groupOf.get(a)! - groupOf.get(b)!)
    return steps > (ring ? 1 : 0) && !(ring && steps === groups - 1)
  }
  return order.flatMap((a, i) =>
    [...order.slice(i + 1), ...clients].flatMap((b) => (isSeparated(a, b) ? [[a, b] as const] : []))
  )
}

const PAIRS_MAX = 4
const formatPairs = (pairs: Pairs): string => {
  const omitted = pairs.length - PAIRS_MAX
  const texts = pairs.slice(0, PAIRS_MAX).map(formatPair).join("; ")
  return omitted > 0 ? `${texts}; and ${omitted} more ${omitted === 1 ? "pair" : "pairs"}` : texts
}
