/** Fuzzes the decoder for the headers and bodies of unary calls that carry link frames. */
import { LIMITS } from "../../src/base/limits.ts"
import { Prng } from "../../src/base/prng.ts"
import {
  decodeLinkCall,
  encodeLinkCall,
  type LinkCall,
  parseRoute
} from "../../src/link/unary/unaryHeaders.ts"
import { decodeFrame, encodeFrame } from "../../src/wire/frame.ts"
import { makeSessionKey } from "../../src/wire/messages/laneKey.ts"
import { getMethodId, type PhaseMessage } from "../../src/wire/messages/message.ts"
import type { Target } from "./fuzz.ts"

const CORPUS = 100
const METHOD = "kv.v1.Store/Get"
const LINK = "0123456789abcdef".repeat(2)
const makeOptions = (sequence: number, method: string) => ({
  isHandshake: false,
  isEncrypted: false,
  route: { link: LINK, group: "g", from: 1, to: 2 },
  limits: LIMITS,
  sequence,
  methodName: (id: number) => (id === getMethodId(method) ? method : undefined)
})

const makePhaseMessage = (random: Prng): PhaseMessage => ({
  kind: "phase",
  sequence: 1 + random.below(1_000_000),
  lane: random.chance(500) ? "slots" : makeSessionKey(random.below(2 ** 31), random.bytes(16)),
  index: 1 + random.below(1_000),
  method: getMethodId(METHOD),
  round: random.below(3),
  ackedBelow: random.below(3),
  body: random.bytes(random.below(60)),
  ...(random.chance(300) && { author: 1 + random.below(9) }),
  ...(random.chance(300) && { signature: random.bytes(64) }),
  ...(random.chance(300) && { trace: random.bytes(25) })
})

/** Serializes a call as the method, one line per header, an empty line and the body. */
const encodeCall = ({ method, headers, body }: LinkCall): Uint8Array => {
  const lines = Object.entries(headers).map(([name, value]) => `${name}: ${value}`)
  return new Uint8Array(
    Buffer.concat([Buffer.from([method, ...lines, "", ""].join("\n"), "latin1"), body])
  )
}
const readCall = (bytes: Uint8Array): LinkCall => {
  const text = Buffer.from(bytes).toString("latin1")
  const end = text.indexOf("\n\n")
  const [method = "", ...lines] = (end < 0 ? text : text.slice(0, end)).split("\n")
  const headers = lines.map((line) => line.split(": ", 2) as [string, string])
  const body = end < 0 ? new Uint8Array(0) : bytes.slice(end + 2)
  return { method, headers: Object.fromEntries(headers), body }
}

const call = (random: Prng): Uint8Array => {
  const sequence = 1 + random.below(1_000)
  const messages = random.chance(800) ? [makePhaseMessage(random)] : []
  const content = { kind: "messages", channel: messages.length, messages } as const
  const credit = messages.length * random.below(5)
  const frame = encodeFrame({ sequence, credit, content })
  const isEncrypted = random.chance(500)
  return encodeCall(encodeLinkCall({ frame }, { ...makeOptions(sequence, METHOD), isEncrypted }))
}

/** Checks that the frame of an accepted call survives being encoded and decoded again. */
const checkCall = (bytes: Uint8Array): boolean => {
  const linkCall = readCall(bytes)
  parseRoute(linkCall.headers)
  const found = decodeLinkCall(linkCall, LIMITS)
  if (found === undefined) return false
  if (decodeFrame(found.packet.frame)?.sequence !== found.sequence) return true
  const again = decodeLinkCall(
    encodeLinkCall(found.packet, makeOptions(found.sequence, linkCall.method)),
    LIMITS
  )
  if (again === undefined) throw new Error("an accepted frame cannot be sent as a call")
  if (Buffer.compare(again.packet.frame, found.packet.frame) !== 0) {
    throw new Error("an accepted frame changes when it is sent")
  }
  return true
}

export const CALL_TARGETS: ReadonlyArray<Target> = [
  {
    name: "call of a link",
    cost: 4,
    corpus: (seed) => {
      const random = new Prng(seed)
      return Array.from({ length: CORPUS }, () => call(random))
    },
    run: checkCall
  }
]
