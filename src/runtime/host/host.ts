/**
 * The part of a process that its nodes share, even if they belong to different groups. It owns the
 * links to other hosts.
 *
 * The host drives its nodes in two ways:
 * - A turn processes inputs. A node that has inputs asks for a turn with `wake`. In each turn,
 *   every woken node processes a bounded part of its inbox, so that a busy group cannot starve the
 *   others. The links are flushed once at the end, which batches the output of all nodes.
 * - A tick runs periodic work, such as checking timeouts and reconnecting.
 */

import { assert } from "../../base/assert.ts"
import type { Limits } from "../../base/limits.ts"
import type { Connection, ConnectionEvents, Signer, UnaryEndpoints } from "../../base/ports.ts"
import type { Group } from "../../group/Group.ts"
import { makeAcceptHandshake } from "../../group/hostIdentity.ts"
import type { LinkEnd } from "../../link/channel.ts"
import { isGraceful, LinkPool } from "../../link/linkPool.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import type { LogAnnotations, LogPrinter } from "../telemetry/operatorLog.ts"
import { RateLimitedLogger } from "../telemetry/rateLimitedLog.ts"
import { makeClock, randomInt } from "../transport/clocks.ts"
import { getEncryption, type Transport } from "../transport/Transport.ts"
import { Ticker } from "../transport/ticker.ts"
import { TurnScheduler } from "../transport/turn.ts"
import type { PeerDialer } from "./peerDialer.ts"

export interface HostOptions {
  readonly limits: Limits
  readonly transport: Transport["Service"]
  /** Signs with the host's private key. Without it, the host supports only plaintext links. */
  readonly signer?: Signer | undefined
  /** See `Member.explainsPeers`. */
  readonly explainsPeers?: boolean | undefined
  /** The prefix of the host's log lines. */
  readonly name: string
  readonly print: LogPrinter
}

/** The interface through which a host drives a node. */
export interface HostedReplica {
  /** The configurations whose hosts may connect. They all have the same name. */
  readonly groups: ReadonlyArray<Group["Service"]>
  /** Called every `tickMs`, or less often while the whole host is idle. */
  readonly tick: () => void
  /** Whether no work is waiting for the next tick. */
  readonly isIdle: boolean
  /** Whether the membership is changing, so that peers may have other keys or group files. */
  readonly isChanging: boolean
  /** Dials the node's peers if its group uses the "unary" transport. */
  readonly dialer: Pick<PeerDialer, "dial">
  /** Processes up to one turn's quota of inputs. The node wakes itself again if more remain. */
  readonly drain: () => void
}

export class Host {
  readonly links: LinkPool
  readonly reporter: RateLimitedLogger
  /** Prints a warning without the rate limit of {@link reporter}. */
  readonly warn: (line: string, about: LogAnnotations) => void
  readonly counters = { linksRejected: 0, linksDropped: 0, protocolErrors: 0 }
  private readonly nodes = new Set<HostedReplica>()
  /** The nodes to drain in the next turn. */
  private woken: Array<HostedReplica> = []
  private readonly turn = new TurnScheduler(() => this.runTurn())
  private readonly ticker: Ticker
  private readonly explainsPeers: boolean

  constructor({ limits, transport, signer, explainsPeers = false, name, print }: HostOptions) {
    this.explainsPeers = explainsPeers
    const clock = makeClock()
    this.ticker = new Ticker(
      limits,
      () => this.tick(),
      () => this.isIdle
    )
    this.warn = (line, about) => print("Warn", `${name}: ${line}`, about)
    this.reporter = new RateLimitedLogger(this.warn, clock.nowMs)
    const encryption = getEncryption(transport, signer, (...error) =>
      this.onProtocolError(...error)
    )
    this.links = new LinkPool({
      limits,
      // A node of an encrypted group checks this when it starts, and reports the reason.
      encryption: typeof encryption === "string" ? undefined : encryption,
      clock,
      random: randomInt,
      dial: (address, events, { key, unary }) =>
        unary === undefined
          ? transport.dial(address, events, key)
          : this.getGroupDialer(unary)(address, events, unary),
      makeAcceptHandshake: () =>
        makeAcceptHandshake(this.groups, (key) => this.links.checkHost(key)),
      scheduleFlush: this.turn.wake,
      onLinkEnd: (remote, end, wasOpen) => this.onLinkEnd(remote, end, wasOpen)
    })
  }

  /** The number of groups that have a node on this host. */
  get size(): number {
    return new Set(this.groups.map(({ name }) => name)).size
  }
  private get groups(): ReadonlyArray<Group["Service"]> {
    return [...this.nodes].flatMap(({ groups }) => groups)
  }

  /** Adds a node. The host ticks as long as it has at least one node. */
  join(node: HostedReplica): void {
    this.nodes.add(node)
    this.ticker.start()
  }
  leave(node: HostedReplica): void {
    this.nodes.delete(node)
    this.woken = this.woken.filter((other) => other !== node)
    if (this.nodes.size === 0) this.ticker.stop()
  }

  private get isIdle(): boolean {
    return [...this.nodes].every(({ isIdle }) => isIdle)
  }

  /** Schedules the node to be drained in the next turn. It is never drained synchronously. */
  wake(node: HostedReplica): void {
    if (!this.woken.includes(node)) this.woken.push(node)
    this.turn.wake()
  }

  accept(connection: Connection): ConnectionEvents {
    return this.links.accept(connection)
  }

  /** Reports a connection that was dropped because it received invalid data. */
  onProtocolError(remote: string, problem: string): void {
    this.counters.protocolErrors++
    const annotations = { reason: "protocol_error", remote }
    const line = `connection dropped: ${remote}: ${problem}`
    this.reporter.log(line, annotations, `protocol_error: ${problem}`)
  }

  /** Counts and logs a link or channel that closed abnormally. */
  onLinkEnd(remote: string, end: LinkEnd, wasOpen: boolean): void {
    const { goodbye } = end
    if (goodbye === undefined || isGraceful(goodbye) || goodbye.code === "epoch_gone") return
    if (wasOpen) this.counters.linksDropped++
    else this.counters.linksRejected++
    const isExpected = this.explainsPeers || [...this.nodes].some((it) => it.isChanging)
    if (goodbye.groupFileDiffers === true && isExpected) return
    const closedBy = end.by === "peer" ? "closed by peer" : "closed locally"
    const annotations = { reason: goodbye.code, remote }
    this.reporter.log(
      `link ${closedBy}: ${remote}: ${end.text}`,
      annotations,
      `${closedBy}: ${end.text}`
    )
  }

  /** Rejects new links and channels from now on. */
  stopAccepting(goodbye: Goodbye): void {
    this.links.stopAccepting(goodbye)
  }
  /** Closes all links, and sends `goodbye` to the peers as the reason. */
  close(goodbye: Goodbye): void {
    this.links.close(goodbye)
  }

  private getGroupDialer({ group: name }: UnaryEndpoints): PeerDialer["dial"] {
    const node = [...this.nodes].find(({ groups }) => groups[0]!.name === name)
    assert(node !== undefined, "a node must join the host before it dials")
    return node.dialer.dial
  }

  private runTurn(): void {
    const woken = this.woken
    this.woken = []
    this.links.flush(() => {
      for (const node of woken) node.drain()
    })
    this.ticker.checkIdle()
  }

  private tick(): void {
    this.links.tick()
    for (const node of this.nodes) node.tick()
  }
}
