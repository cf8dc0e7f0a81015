/** Tests how a node creates, verifies and combines the shares in a threshold-signed phase. */
import { describe, expect, it, vi } from "vitest"
import {
  MEMBERS,
  makeKeyring,
  makeSigningHost,
  signAs
} from "../../../test/support/harnesses/signingNode.ts"
import { echo } from "../../../test/support/stepped/engineHelpers.ts"
import { jsonCodec, makeProtocol } from "../../../test/support/stepped/jsonProtocol.ts"
import { MemoryDisk } from "../../../test/support/storage/memoryDisk.ts"
import { LIMITS } from "../../base/limits.ts"
import type { ThresholdScheme } from "../../base/ports.ts"
import { sha256 } from "../../base/sha256.ts"
import { SimThreshold } from "../../testing/simulator/network/simKeys.ts"
import { getMethodId, type PhaseMessage } from "../../wire/messages/message.ts"
import { toSignedMessage } from "../../wire/messages/signedMessage.ts"
import { encodeThresholdPreimage } from "../../wire/signedBytes.ts"
import type { HandlerFunction, PhaseSpec } from "../engine/types/protocol.ts"
import { Wal } from "../wal/wal.ts"

const keys = new SimThreshold(0)
const makeMessage = (phase: string, sequence = 1, message: object = {}): PhaseMessage =>
  echo(sequence, {
    lane: "slots",
    method: getMethodId(`coin/${phase}`),
    body: jsonCodec.encode(message),
    ackedBelow: 0
  })
const toss = makeMessage("toss")
const { scope } = makeKeyring(1)
const preimage = encodeThresholdPreimage(scope, toss)
const shareOf = (author: number, index = 1): PhaseMessage => {
  const message = index === 1 ? toss : { ...makeMessage("toss", 3, { slot: index }), index }
  return { ...message, signature: keys.sign(encodeThresholdPreimage(scope, message), author) }
}

interface Setup {
  readonly toss?: PhaseSpec
  /** The handler of the unsigned phase `begin`. By default, it makes the node vote in `toss`. */
  readonly begin?: HandlerFunction
  /** The number of shares that the scheme needs. */
  readonly threshold?: number
  readonly wal?: Wal
}

const start = ({
  toss,
  begin = ({ forward }) => forward.toss({}),
  threshold = 3,
  wal
}: Setup = {}) => {
  const coins: Array<Uint8Array> = []
  const position = { lane: "slots", index: ({ slot = 1 }: { slot?: number }) => slot }
  const agreed: HandlerFunction = ({ votes, wait }) => {
    coins.push(votes.coin)
    return wait
  }
  const spec = makeProtocol(
    "coin",
    {
      begin: ["phase", { ...position, each: begin }],
      toss: ["phase", { ...position, agreed, ...toss }]
    },
    { lanes: { slots: { window: 4 } } }
  )
  const methods = spec.methods.map((method) =>
    method.name === "toss" ? { ...method, signed: true, isThreshold: true } : method
  )
  const verify = vi.fn<ThresholdScheme["verify"]>()
  const node = makeSigningHost({ ...spec, methods }, (later) => {
    const { scheme, ...rest } = keys.makeKeyring(1, MEMBERS, threshold, later)
    const counting = { ...scheme, verify: verify.mockImplementation(scheme.verify) }
    return { wal, keyring: { ...makeKeyring(1, later), threshold: { ...rest, scheme: counting } } }
  })
  /** Runs turns and cryptographic jobs until no job is left. */
  const settle = (): void => {
    for (node.host.drain(); node.later.length > 0; node.host.drain()) node.work()
  }
  return { ...node, coins, settle, verify }
}

/** Opens a WAL on a disk that completes its writes when `sync` is called. */
const makeStorage = () => {
  const writes: Array<() => void> = []
  const disk = new MemoryDisk({ later: (run) => writes.push(run) })
  const options = { disk, limits: LIMITS, storeId: new Uint8Array(16), owner: "node 1" }
  return {
    open: (init: boolean) => Wal.open({ ...options, init }) as Wal,
    sync: (settle: () => void): void => {
      for (settle(); writes.length > 0; settle()) writes.shift()!()
    }
  }
}

describe("a threshold-signed phase", () => {
  it("runs agreed once, with the same coin from any quorum", () => {
    const [first, second] = [start(), start()]
    for (const author of [2, 3, 4]) first.host.receive(author, shareOf(author))
    for (const author of [2, 3]) second.host.receive(author, shareOf(author))
    second.settle()
    expect(second.coins).toEqual([])
    for (const { host, settle, coins } of [first, second]) {
      host.receive(4, makeMessage("begin", 2))
      settle()
      expect(coins).toEqual([sha256(keys.sign(preimage))])
    }
  })

  it("does not create the node's own share until its vote is durable", () => {
    const { open, sync } = makeStorage()
    const { host, later, settle, coins } = start({ wal: open(true) })
    for (const author of [2, 3]) host.receive(author, shareOf(author))
    settle()
    host.receive(4, makeMessage("begin"))
    host.drain()
    expect(later).toEqual([])
    sync(settle)
    expect(coins).toHaveLength(1)
  })

  it.each([
    { when: "before", authors: [2] },
    { when: "after", authors: [2, 3] }
  ])("derives the coin after a restart from a checkpoint $when the quorum", ({ authors }) => {
    const coin = sha256(keys.sign(preimage))
    const { open, sync } = makeStorage()
    const wal = open(true)
    const first = start({ wal })
    first.host.receive(4, makeMessage("begin"))
    for (const author of authors) first.host.receive(author, shareOf(author))
    sync(first.settle)
    expect(first.coins).toEqual(authors.length === 2 ? [coin] : [])
    wal.checkpointWanted = true
    sync(first.settle)
    expect(wal.stateBytes).toBeGreaterThan(0)

    // Nobody repeats `begin`, so the node's own vote can come only from the checkpoint.
    const { host, take, settle, coins } = start({ wal: open(false) })
    for (const author of [2, 3]) host.receive(author, shareOf(author))
    host.receive(2, { kind: "retransmit", sequence: 0 })
    sync(settle)
    expect(coins).toEqual([coin])
    const { signature } = shareOf(1)
    expect(take()).toContainEqual({ to: 2, message: expect.objectContaining({ signature }) })
  })

  it("holds later messages until the share of an earlier message exists", () => {
    const begin: HandlerFunction = ({ forward }) => [forward.toss({}), forward.begin({})]
    const { host, take, settle } = start({ begin })
    const takeSignatures = () =>
      take().flatMap((it) =>
        typeof it !== "string" && it.to === 2 && it.message.kind === "phase"
          ? [it.message.signature]
          : []
      )
    host.receive(4, makeMessage("begin"))
    host.drain()
    expect(takeSignatures()).toEqual([])
    settle()
    expect(takeSignatures()).toEqual([shareOf(1).signature, undefined])
  })

  it("verifies only the combined signature if all shares are valid", () => {
    const { host, settle, coins, verify } = start()
    for (const author of [2, 3, 4]) host.receive(author, shareOf(author))
    settle()
    expect([coins.length, verify.mock.calls.length]).toEqual([1, 1])
  })

  it.each(["before", "after"])(
    "replaces an invalid share with one that arrives %s its detection, and distrusts its author",
    (when) => {
      const { host, settle, coins, verify } = start()
      const forged = { ...shareOf(3), signature: shareOf(2).signature! }
      for (const vote of [2, 3, 4]) host.receive(vote, vote === 3 ? forged : shareOf(vote))
      if (when === "after") settle()
      host.receive(4, makeMessage("begin", 2))
      settle()
      expect(coins).toEqual([sha256(keys.sign(preimage))])

      verify.mockClear()
      for (const author of [2, 3, 4]) host.receive(author, shareOf(author, 2))
      settle()
      expect(verify).not.toHaveBeenCalled()
    }
  )

  it.each([
    ["no share", toss, "bad_signature"],
    ["another member's share", shareOf(3), "bad_signature"],
    ["an Ed25519 signature", signAs(4, toss), "bad_signature"],
    ["a valid share that it relays", { ...shareOf(1), author: 1 }, "unsigned_author"]
  ])("does not count a vote with %s", (_, vote, fault) => {
    const { host, engine, take, settle, coins } = start()
    for (const author of [2, 3]) host.receive(author, shareOf(author))
    host.receive(4, vote)
    settle()
    expect(coins).toEqual([])
    expect([...take(), ...Object.keys(engine.status.counters)].join()).toContain(fault)
  })

  it("does not count a signed message that a handler passes to countVotes", () => {
    const proof = toSignedMessage({ ...signAs(4, toss), author: 4 })
    const { host, engine, settle } = start({ begin: ({ countVotes }) => countVotes(proof) })
    host.receive(4, makeMessage("begin"))
    settle()
    expect(engine.status.counters["no_proof"]).toBe(1)
  })

  it("halts if the keys do not belong together", () => {
    const { host, take, settle, coins } = start({ threshold: 4 })
    for (const author of [2, 3, 4]) host.receive(author, shareOf(author))
    settle()
    expect(coins).toEqual([])
    expect(take()).toContainEqual(expect.stringMatching(/^halt: failed to combine/))
  })

  it("cannot be read with seen", () => {
    const { host, take, settle } = start({ begin: ({ seen }) => seen("toss") })
    host.receive(4, makeMessage("begin"))
    settle()
    expect(take().join()).toContain("read the votes of toss, which is threshold-signed")
  })

  const run: HandlerFunction = ({ wait }) => wait
  it.each<[PhaseSpec, string]>([
    [{ each: run }, 'can have only "agreed" handlers'],
    [{ heard: run }, 'can have only "agreed" handlers'],
    [{ agreed: { oneCorrect: run } }, "for the default quorum"],
    [{ agreeOn: () => 0 }, 'cannot set "agreeOn"'],
    [{ sendBeforeSync: true }, 'cannot set "sendBeforeSync"']
  ])("rejects the definition %o", (toss, problem) => {
    expect(() => start({ toss })).toThrow(problem)
  })
})
