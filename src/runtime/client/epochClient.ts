/**
 * Performs a client's I/O for one epoch.
 *
 * The pure `CallTable` tracks the pending calls and decides what to send to which node. This class
 * gives it timers and one channel per member.
 *
 * Signing is expensive, so signed requests are queued until the end of the turn, when one signature
 * covers all of them. While the queue is not empty, unsigned messages join it too. Otherwise a
 * cancellation could overtake the request that it cancels.
 */
import { NO_BYTES, toHex } from "../../base/bytes.ts"
import type { ErrorCode } from "../../base/errorCode.ts"
import type { Limits } from "../../base/limits.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { Clock, Signer } from "../../base/ports.ts"
import { CallTable } from "../../client/callTable.ts"
import { ClientKey } from "../../client/clientKey.ts"
import type { Group } from "../../group/Group.ts"
import { checkHello, checkNodeId } from "../../link/checkHello.ts"
import { type Hello, INCARNATION_BYTES, LINK_VERSION } from "../../wire/channelHello.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import type { ClientMessage, MethodId, Reply, Request } from "../../wire/messages/message.ts"
import { type ObservedClient, type Observers, observeClient } from "../telemetry/attachObservers.ts"
import { randomBytes, randomInt } from "../transport/clocks.ts"
import type { Transport } from "../transport/Transport.ts"
import type { ClientChannel, ClientChannelOptions } from "./linkChannel.ts"

/**
 * The reasons for rejecting a channel that a retry cannot fix. Calls count a node that gives one of
 * these reasons as failed, instead of waiting for the channel to reopen.
 */
const PERMANENT_CODES: ReadonlySet<ErrorCode> = new Set<ErrorCode>([
  "wrong_group",
  "unsupported_version",
  "unauthenticated"
])

/** The dependencies that all epochs of a client share. */
export interface ClientDeps {
  readonly transport: Transport["Service"]
  readonly limits: Limits
  readonly observers: Observers
  readonly signer: Signer | undefined
  readonly open: ChannelOpener
  readonly clock: Clock
  readonly publicKey: Uint8Array
  /** Schedules a turn, which calls `flush` on every epoch. */
  readonly wake: () => void
  /** Returns true if the method's requests must be signed. */
  readonly isSigned: (method: MethodId) => boolean
}

export type ChannelOpener = (
  group: Group["Service"],
  node: NodeId,
  options: ClientChannelOptions
) => ClientChannel

export class EpochClient {
  readonly core: CallTable
  private readonly deps: ClientDeps
  private group: Group["Service"]
  private readonly onReply: (node: NodeId, reply: Reply) => void
  private readonly onGoodbye: (node: NodeId, goodbye: Goodbye) => boolean
  private readonly hello: Hello
  private readonly key: ClientKey
  private readonly observed: ObservedClient
  private readonly unobserve: () => void
  private readonly channels = new Map<NodeId, ClientChannel>()
  /** The messages that are waiting for `flush`. The first is always a signed request. */
  private queued: Array<{ readonly node: NodeId; readonly message: ClientMessage }> = []
  private wakeTimer: ReturnType<typeof setTimeout> | undefined

  /**
   * @param onReply receives every reply, including those that only report the node's epoch status
   * @param onGoodbye returns true if it has handled a goodbye, which shows that the epoch has ended
   */
  constructor(
    group: Group["Service"],
    deps: ClientDeps,
    onReply: (node: NodeId, reply: Reply) => void,
    onGoodbye: (node: NodeId, goodbye: Goodbye) => boolean
  ) {
    this.group = group
    this.deps = deps
    this.onReply = onReply
    this.onGoodbye = onGoodbye
    const { limits, clock, observers, publicKey, signer } = deps
    const scope = { digest: group.digest, epoch: 0 }
    const members = group.system.size
    this.key = new ClientKey({ scope, publicKey, signer, random: randomBytes, members })
    this.observed = observeClient(observers, { group: group.name, key: toHex(publicKey) })
    this.hello = {
      version: LINK_VERSION,
      group: group.name,
      groupDigest: group.digest,
      node: 0,
      clientKey: publicKey,
      storeId: NO_BYTES,
      incarnation: randomBytes(INCARNATION_BYTES),
      expiryWatermarkMs: 0,
      receivedSequence: 0,
      clockMs: 0
    }
    this.core = new CallTable({
      system: group.system,
      durable: group.durable,
      limits,
      ports: {
        clock,
        sessionKey: (openedMs) => this.key.createSession(openedMs),
        send: (node, message) => this.send(node, message),
        random: randomInt,
        wake: (atMs) => this.wake(atMs),
        watch: this.observed.observers
      }
    })
    this.unobserve = this.observed.begin(this.core)
    for (const [node, address] of group.addresses) {
      this.channels.set(node, this.openChannel(node, address))
    }
  }

  /** Reconnects to the nodes whose addresses have changed in a newer version of the group file. */
  redial(group: Group["Service"]): void {
    const { addresses } = this.group
    this.group = group
    for (const [node, address] of group.addresses) {
      if (addresses.get(node) === address) continue
      this.channels.get(node)!.close()
      this.channels.set(node, this.openChannel(node, address))
    }
  }

  /** Signs the queued requests as one batch and sends the queue. Call it at the end of a turn. */
  flush(): void {
    if (this.queued.length === 0) return
    const queued = this.queued
    this.queued = []
    this.key.signBatch(queued.flatMap(({ message }) => (this.isSigned(message) ? [message] : [])))
    for (const { node, message } of queued)
      this.channels
        .get(node)
        ?.send(this.isSigned(message) ? this.key.attachProof(message) : this.withNonce(message))
  }

  get isFullyConnected(): boolean {
    for (const { isOpen } of this.channels.values()) if (!isOpen) return false
    return true
  }

  tick(): void {
    for (const channel of this.channels.values()) channel.tick()
  }

  /** Closes all channels. The caller must close the call table first. */
  close(): void {
    this.flush()
    this.unobserve()
    clearTimeout(this.wakeTimer)
    for (const channel of this.channels.values()) channel.close()
    this.channels.clear()
  }

  private openChannel(node: NodeId, address: string): ClientChannel {
    const { core, hello, group } = this
    const check = (peerHello: Hello): Goodbye | undefined =>
      checkHello(hello, peerHello) ?? checkNodeId(node, address, peerHello)
    const onUp = (peerHello: Hello): void => {
      this.observed.events?.link("up", node)
      core.linkUp(node, peerHello)
    }
    const onDown = (reason: string, goodbye?: Goodbye): void => {
      this.observed.events?.link("down", node)
      // Reconnection attempts happen on ticks, which are infrequent while the client is idle.
      // Running a turn restores the normal tick rate.
      this.deps.wake()
      if (goodbye !== undefined && this.onGoodbye(node, goodbye)) return
      if (goodbye === undefined || !PERMANENT_CODES.has(goodbye.code))
        core.linkDown(node, `${address}: ${reason}`)
      else core.linkRejected(node, goodbye.code, goodbye.detail)
    }
    const onReply = (reply: Reply): void => {
      this.observed.events?.received(node, reply)
      this.onReply(node, reply)
    }
    const { limits, open } = this.deps
    core.linkDown(node, `${address}: not connected yet`)
    return open(group, node, { hello, limits, check, onUp, onDown, onReply })
  }

  private send(node: NodeId, message: ClientMessage): boolean {
    const channel = this.channels.get(node)
    if (channel?.isOpen !== true) return false
    if (this.queued.length > 0 || this.isSigned(message)) {
      this.queued.push({ node, message })
      this.deps.wake()
    } else if (!channel.send(this.withNonce(message))) return false
    this.observed.events?.sent(node, message)
    return true
  }

  /**
   * On an authenticated link, attaches the nonce of the session to which the message belongs. A
   * session's ID is a digest of that nonce and the client's key, so the node can recompute the ID
   * and reject a client that uses another client's session.
   */
  private withNonce(message: ClientMessage): ClientMessage {
    const skipsNonce = this.group.security === "plaintext" || message.kind === "oneWay"
    return skipsNonce ? message : this.key.attachNonce(message)
  }

  private isSigned(message: ClientMessage): message is Request {
    return message.kind === "request" && this.deps.isSigned(message.method)
  }

  private wake(atMs: number): void {
    clearTimeout(this.wakeTimer)
    const waitMs = Math.max(0, atMs - this.deps.clock.nowMs())
    this.wakeTimer = setTimeout(() => this.core.tick(), waitMs)
  }
}
