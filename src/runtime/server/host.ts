/**
 * A host: its links to other hosts, and the turns in which its nodes work. The nodes of all groups
 * share both. Each works off a bounded part of its inbox per turn, so that none delays the others.
 */

import { assert } from "../../base/assert.ts"
import type { Limits } from "../../base/limits.ts"
import type { Connection, ConnectionEvents, Signer, UnaryEnds } from "../../base/ports.ts"
import type { LinkEnd } from "../../link/link.ts"
import { isHealthy, LinkPool } from "../../link/linkPool.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import type { Group } from "../group/Group.ts"
import { acceptsLinks, type Identity } from "../group/hostIdentity.ts"
import type { About, Print } from "../telemetry/operatorLog.ts"
import { Reporter } from "../telemetry/rateLimitedLog.ts"
import { makeClock, randomBelow } from "../transport/clocks.ts"
import type { Carrier } from "../transport/Transport.ts"
import { Ticker } from "../transport/ticker.ts"
import { Turn } from "../transport/turn.ts"
import type { MemberTransport } from "./memberTransport.ts"

export interface HostOptions {
  readonly limits: Limits
  readonly carrier: Carrier["Service"]
  /** The host's private key; absent: plaintext links only. */
  readonly signer?: Signer | undefined
  /** Stands before each line for the operator. */
  readonly name: string
  readonly print: Print
}

interface Ticked {
  /** Called every `tickMs`, or less often while all of the host rests. */
  readonly tick: () => void
  /** Nothing waits for the next tick. */
  readonly rests: boolean
}

/** A node on a host, as the host sees it. */
export interface Hosted extends Ticked {
  readonly group: Group["Service"]
  /** Dials the members of a group with transport "unary". */
  readonly transport: Pick<MemberTransport, "dial">
  /** Handles waiting inputs, up to the node's share of a turn. Wakes the node if more are left. */
  readonly drain: () => void
}

export class Host {
  readonly links: LinkPool
  readonly identity: Identity
  readonly reporter: Reporter
  /** Prints a warning without the rate limit of {@link reporter}. */
  readonly warn: (line: string, about: About) => void
  readonly counters = { linksRefused: 0, linksCut: 0, garbage: 0 }
  private readonly nodes = new Set<Hosted>()
  private readonly ticks = new Set<Ticked>()
  /** The nodes to drain in the next turn. */
  private woken = new Set<Hosted>()
  private readonly turn = new Turn(() => this.work())
  private readonly ticker: Ticker

  constructor({ limits, carrier, signer, name, print }: HostOptions) {
    const clock = makeClock()
    this.ticker = new Ticker(
      limits,
      () => this.tick(),
      () => this.rests
    )
    this.identity = { signer, suite: carrier.suite }
    this.warn = (line, about) => print("Warn", `${name}: ${line}`, about)
    this.reporter = new Reporter(this.warn, clock.nowMs)
    this.links = new LinkPool({
      limits,
      clock,
      random: randomBelow,
      dial: (address, events, { key, unary }) =>
        unary === undefined
          ? carrier.dial(address, events, key)
          : this.dialOfGroup(unary)(address, events, unary),
      accepting: () => acceptsLinks(this.groups, this.identity, (key) => this.links.admits(key)),
      wake: this.turn.wake,
      broke: (remote, end, wasOpen) => this.linkEnded(remote, end, wasOpen)
    })
  }

  /** The number of groups that have a node on this host. */
  get size(): number {
    return new Set([...this.nodes].map(({ group }) => group.name)).size
  }
  private get groups(): ReadonlyArray<Group["Service"]> {
    return [...this.nodes].map(({ group }) => group)
  }

  /** Adds a node. The host ticks while it has any. */
  join(node: Hosted): void {
    this.nodes.add(node)
    this.ticker.start()
  }
  leave(node: Hosted): void {
    this.nodes.delete(node)
    this.woken.delete(node)
    if (this.nodes.size === 0) this.ticker.stop()
  }

  /** Lets something tick beside the nodes. Returns a function that ends this. */
  every(ticked: Ticked): () => void {
    this.ticks.add(ticked)
    return () => void this.ticks.delete(ticked)
  }
  private get rests(): boolean {
    return [...this.nodes, ...this.ticks].every(({ rests }) => rests)
  }

  /** Drains the node in the next turn, never within this call. */
  wake(node: Hosted): void {
    this.woken.add(node)
    this.turn.wake()
  }

  accept(connection: Connection): ConnectionEvents {
    return this.links.accept(connection)
  }

  /** Reports a connection that was dropped because of what came in on it. */
  garbage(remote: string, what: string): void {
    this.counters.garbage++
    const about = { reason: "garbage", remote }
    this.reporter.log(`dropped a connection from ${remote}: ${what}`, about, `garbage: ${what}`)
  }

  /** Reports a link or channel that ended, unless its end is part of normal operation. */
  linkEnded(remote: string, end: LinkEnd, wasOpen: boolean): void {
    const { goodbye } = end
    if (goodbye === undefined || isHealthy(goodbye) || goodbye.code === "epoch_gone") return
    if (wasOpen) this.counters.linksCut++
    else this.counters.linksRefused++
    const by = end.by === "peer" ? "refused by" : "refused"
    const about = { reason: goodbye.code, remote }
    this.reporter.log(`link ${by} ${remote}: ${end.text}`, about, `${by}: ${end.text}`)
  }

  /** Refuses new links and channels from now on. */
  refuse(goodbye: Goodbye): void {
    this.links.refuse(goodbye)
  }
  /** Ends all links. The peers get `goodbye` as the reason. */
  close(goodbye: Goodbye): void {
    this.links.close(goodbye)
  }

  private dialOfGroup({ group: name }: UnaryEnds): MemberTransport["dial"] {
    const node = [...this.nodes].find(({ group }) => group.name === name)
    assert(node !== undefined, "only nodes that have joined dial")
    return node.transport.dial
  }

  private work(): void {
    const woken = this.woken
    this.woken = new Set()
    for (const node of woken) node.drain()
    this.links.flush()
    this.ticker.look()
  }

  private tick(): void {
    this.links.tick()
    for (const node of this.nodes) node.tick()
    for (const ticked of [...this.ticks]) ticked.tick()
  }
}
