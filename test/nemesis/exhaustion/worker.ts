/** A correct node, or the attacker. An attacking member is correct until its attack starts. */

import { randomBytes } from "node:crypto"
import { readFileSync } from "node:fs"
import { connect } from "node:http2"
import { Effect, Layer, ManagedRuntime } from "effect"
import { StateMachine } from "quorate"
import { NodeGroup } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { Pbft, pbft } from "../../../apps/pbft/protocol.ts"
import { store } from "../../../apps/pbft/store.ts"
import { Store } from "../../../gen/pbft/v1/applications_pb.ts"
import { LIMITS } from "../../../src/base/limits.ts"
import { ClientKey } from "../../../src/client/clientKey.ts"
import { Channel } from "../../../src/link/channel.ts"
import { parseSigner } from "../../../src/platform-node/keys/nodeKeys.ts"
import { Member } from "../../../src/runtime/host/Member.ts"
import type { CoreOptions } from "../../../src/server/node.ts"
import type { Message, Request } from "../../../src/wire/messages/message.ts"
import { encodePhasePreimage } from "../../../src/wire/signedBytes.ts"
import { CLIENT_HELLO, isServerHello } from "../../support/network/clientHello.ts"
import { serve } from "../core/workerApi.ts"
import { measureMemory } from "../soak/memory.ts"
import {
  CLIENT_ATTACKS,
  type ClientAttack,
  MEMBER_ATTACKS,
  STRANGER_ATTACKS,
  type StrangerAttack
} from "./attacks.ts"

export interface Settings {
  /** The ID of the node, or 0 for an attacker that is not a member. */
  readonly id: number
  readonly attack: string | undefined
  readonly groupFile: string
  readonly addresses: ReadonlyArray<string>
}
export type Api = typeof handlers

const { id, attack = "", groupFile, addresses }: Settings = JSON.parse(process.argv[2]!)
const PAUSE_MS = 5
const BURST_MESSAGES = 256
let sent = 0

/** The latest channel to each node. The attacks bypass the API, which would refuse to send them. */
const channels = new Map<number, Channel>()
const { onOpen } = Channel.prototype
Channel.prototype.onOpen = function (this: Channel, hello) {
  if (!hello.transfer && hello.node > 0) channels.set(hello.node, this)
  return onOpen.call(this, hello)
}

/** Returns a transfer channel next to each ordinary channel, and reopens those that have closed. */
const getTransferChannels = (): Array<Channel> =>
  [...channels].map(([node, ordinary]) => {
    if (transfers.get(node)?.isClosed === false) return transfers.get(node)!
    const channel = ordinary.openSibling({
      hello: () => ({ ...ordinary.localHello, transfer: true }),
      check: () => undefined,
      onOpen: () => {},
      receive: (it) => it.release(),
      onClose: () => {}
    })
    return transfers.set(node, channel).get(node)!
  })
const transfers = new Map<number, Channel>()

/** Sends each message to all nodes that have room for it, for as long as any node has room. */
const flood = (next: (count: number) => Message): void => {
  const hasRoom = (it: Channel) => it.isOpen && it.queuedBytes < LIMITS.fragmentBytes
  setInterval(() => {
    for (let left = BURST_MESSAGES; left > 0; left--) {
      const all = attack === "member-transfer" ? getTransferChannels() : [...channels.values()]
      const targets = all.filter(hasRoom)
      if (targets.length === 0) return
      const message = next(sent++)
      for (const channel of targets) channel.send({ ...message })
    }
  }, PAUSE_MS)
}

const attackAsStranger = (address: string, options: StrangerAttack): void => {
  const { path, contentType, body, streams, windowBytes } = options
  const settings = windowBytes === undefined ? {} : { initialWindowSize: windowBytes }
  const session = connect(`http://${address}`, { settings, maxSessionMemory: 1_000 })
  session.on("error", () => {})
  session.once("close", () => setTimeout(attackAsStranger, PAUSE_MS, address, options))
  const request = (): void => {
    if (session.closed || session.destroyed) return
    const stream = session.request({
      ":method": "POST",
      ":path": path,
      "content-type": contentType
    })
    stream.on("error", () => {}).once("close", () => setTimeout(request, PAUSE_MS))
    stream.resume()
    if (body !== undefined) {
      sent++
      return void stream.end(body)
    }
    stream.write(CLIENT_HELLO)
    stream.once("response", (headers) => headers[":status"] === 200 || stream.close())
    // Count only the handshakes that cost the node a key exchange and a signature.
    stream.once("data", (reply: Buffer) => isServerHello(reply) && sent++)
  }
  for (let i = 0; i < streams; i++) request()
}

const attackAsClient = async ({ setup, signature, ignoresReplies, ...call }: ClientAttack) => {
  const group = NodeGroup.layerFile(groupFile, { key: "hostile.pem" })
  const runtime = ManagedRuntime.make(Layer.provide(Pbft.layer, group))
  // This call also opens the channels.
  await runtime.runPromise(StateMachine.client(Store, Pbft).put(setup ?? {}))
  if (ignoresReplies) Channel.prototype.release = () => {}
  const signer = parseSigner(readFileSync("hostile.pem", "utf8"))!
  const scope = { digest: [...channels.values()][0]!.localHello.groupDigest, epoch: 0 }
  const key = new ClientKey({ ...signer, scope, signer, random: randomBytes, members: 4 })
  const session = key.createSession(Date.now())
  flood((count) => {
    const index = count + 1
    const ackedBelow = Math.max(1, index + 1 - LIMITS.windowCalls)
    const request: Request = { ...call, kind: "request", session, index, ackedBelow, deadlineMs: 0 }
    if (signature === undefined) return key.attachNonce(request)
    // A signature of the first call is invalid for every other call.
    const { proof } = key.attachProof(signature === "valid" ? request : { ...request, index: 1 })
    return { ...request, proof: proof! }
  })
}

const startNode = (decorateCore = (options: CoreOptions) => options) => {
  const member = Layer.effect(
    Member,
    Effect.map(Member, (member) => Member.of({ ...member, decorateCore }))
  ).pipe(Layer.provideMerge(NodeGroup.layerMember(groupFile, id, { dataDir: `data-${id}` })))
  return ManagedRuntime.make(Layer.provide(Replica.layer(pbft(store)), member)).context()
}

/** Runs a correct node, and returns a function that replaces its votes with the attack. */
const startMember = async (makeAttack: (typeof MEMBER_ATTACKS)[keyof typeof MEMBER_ATTACKS]) => {
  const started = Promise.withResolvers<() => void>()
  let [isAttacking, sequence, slot] = [false, 0, 1]
  const decorateCore = (options: CoreOptions) => {
    const { ports, keyring } = options
    const sendToPeer: typeof ports.sendToPeer = (to, message) => {
      if (message.kind !== "phase") return ports.sendToPeer(to, message)
      if (message.lane === "slots") slot = message.index
      if (isAttacking) return
      sequence = message.sequence
      ports.sendToPeer(to, message)
    }
    const next = makeAttack({
      sign: (vote) =>
        keyring!.signer.sign(encodePhasePreimage(keyring!.scope, { ...vote, author: id })),
      getSlot: () => slot
    })
    started.resolve(() => {
      isAttacking = true
      flood((count) => {
        const message = next(count)
        return message.kind === "phase" ? { ...message, sequence: ++sequence } : message
      })
    })
    return { ...options, ports: { ...ports, sendToPeer } }
  }
  await startNode(decorateCore)
  return started.promise
}

const find = <A>(attacks: Record<string, A>): A | undefined => attacks[attack]
const [stranger, client, member] = [
  find<() => StrangerAttack>(STRANGER_ATTACKS),
  find<() => ClientAttack>(CLIENT_ATTACKS),
  find(MEMBER_ATTACKS)
]
const attackAsMember = member && (await startMember(member))
if (attack === "") await startNode()
const handlers = {
  start: async () => {
    if (stranger) for (const address of addresses) attackAsStranger(address, stranger())
    if (client) await attackAsClient(client())
    attackAsMember?.()
  },
  countSent: () => sent,
  measure: () => {
    // Buffers are freed only after the collection that finds them unreachable.
    measureMemory()
    return { ...measureMemory(), peakBytes: 1_024 * process.resourceUsage().maxRSS }
  }
}
serve(handlers)
