/** Tests how a client follows its group into the next epoch. */

import { describe, expect, it } from "vitest"
import { bytes, decode } from "../../test/support/harnesses/callTable.ts"
import type { ErrorCode } from "../base/errorCode.ts"
import { LIMITS } from "../base/limits.ts"
import type { NodeId } from "../base/NodeId.ts"
import { first, matching } from "../quorum/Policy.ts"
import { makeQuorumSystem } from "../quorum/QuorumSystem.ts"
import { makeStateInfo } from "../wire/membershipStatus.ts"
import type { EpochPlan } from "../wire/messages/epochState.ts"
import { makeSessionKey } from "../wire/messages/laneKey.ts"
import type { Request } from "../wire/messages/message.ts"
import {
  encodeChain,
  HANDOVER,
  makeStatement,
  mergeStatements,
  signStatement
} from "../wire/statement.ts"
import { CallTable } from "./callTable.ts"
import type { CallResult, CallSpec } from "./callTypes.ts"
import { ClientEpochs } from "./clientEpochs.ts"

const makePlan = (number: number, ...members: ReadonlyArray<NodeId>): EpochPlan => ({
  number,
  system: makeQuorumSystem(members, "byzantine"),
  encodedConfig: Uint8Array.from([number, ...members]),
  digest: Uint8Array.of(number),
  addresses: new Map(),
  keys: new Map()
})
const ONE = makePlan(1, 1, 2, 3, 4)
const TWO = makePlan(2, 3, 4, 5, 6)
/** Returns the chain from epoch 1 to epoch 2, with the signatures of these members. */
const makeChain = (...signers: ReadonlyArray<NodeId>): Uint8Array => {
  const fields = { next: TWO.encodedConfig, states: [makeStateInfo({})] }
  const handover = makeStatement(HANDOVER, ONE, fields)
  return encodeChain(mergeStatements(signers.map((id) => signStatement(handover, id))))
}
const CHAIN = makeChain(1, 2)

class Client {
  readonly cores = new Map<number, CallTable>()
  readonly asked: Array<{ readonly number: number; readonly to: NodeId; readonly it: Request }> = []
  readonly results: Array<CallResult<number>> = []
  readonly epochs: ClientEpochs
  nowMs = 1_700_000_000_000
  private nonce = 0

  constructor() {
    const clock = { nowMs: () => this.nowMs }
    this.epochs = new ClientEpochs(ONE, {
      clock,
      verify: undefined,
      parsePlan: (text) => [ONE, TWO].find((plan) => plan.encodedConfig.join() === text.join()),
      open: ({ number, system }) => {
        const core = new CallTable({
          system,
          durable: true,
          limits: LIMITS,
          ports: {
            clock,
            sessionKey: (ms) => makeSessionKey(ms, new Uint8Array(16).fill(++this.nonce)),
            send: (to, it) => {
              if (it.kind === "request") this.asked.push({ number, to, it })
              return true
            },
            random: () => 0,
            wake: () => {}
          }
        })
        this.cores.set(number, core)
        return { core, close: () => this.cores.delete(number) }
      }
    })
    this.up(ONE)
  }

  up({ number, system }: EpochPlan): void {
    const hello = { expiryWatermarkMs: 0, clockMs: 0 }
    for (const node of system.members) this.cores.get(number)?.linkUp(node, hello)
  }
  call(timeoutMs = 5_000, kind: Partial<CallSpec<number, number>> = {}): () => void {
    return this.epochs.start<number, number>(({ system }) => ({
      method: 1,
      call: "multiparty",
      body: () => bytes(1),
      targets: system.members,
      decode,
      policy: matching((value: number) => value),
      timeoutMs,
      ...kind,
      done: (result) => this.results.push(result)
    }))
  }
  /** Makes each of the given nodes answer the newest attempt that it received in an epoch. */
  reply(number: number, of: ReadonlyArray<NodeId>, code?: ErrorCode, body = bytes(7)): void {
    for (const node of of) {
      const { it } = this.asked.findLast(
        (attempt) => attempt.number === number && attempt.to === node
      )!
      const { session, index } = it
      const reply = { kind: "reply", session, index, body } as const
      this.epochs.onReply(number, node, code === undefined ? reply : { ...reply, code })
    }
  }
  get ends(): ReadonlyArray<string | number> {
    return this.results.map((result) => (result.ok ? result.value : result.code))
  }
}

describe("a client in a closing epoch", () => {
  it("sends new calls to the next epoch once it has a certificate", () => {
    const client = new Client()
    client.call()
    for (const chain of [makeChain(1), makeChain(1, 5), bytes(9)])
      client.reply(1, [1, 2], "epoch_closing", chain)
    expect(client.epochs.newest.number).toBe(1)
    client.reply(1, [2], "epoch_closing", CHAIN)
    expect(client.epochs.newest.number).toBe(2)
    client.up(TWO)
    client.call()
    expect(client.asked.map(({ number, to }) => `${number}:${to}`)).toEqual([
      "1:1",
      "1:2",
      "1:3",
      "1:4",
      "2:3",
      "2:4",
      "2:5",
      "2:6"
    ])
    client.reply(1, [3, 4])
    client.reply(2, [5, 6], undefined, bytes(8))
    expect(client.ends).toEqual([7, 8])
  })

  it("switches epochs on moveTo and never returns to an earlier epoch", () => {
    const client = new Client()
    client.epochs.moveTo(TWO)
    client.up(TWO)
    client.epochs.moveTo(ONE)
    client.call()
    expect(client.asked.map(({ number, to }) => `${number}: ${to}`)).toEqual(
      TWO.system.members.map((node) => `2: ${node}`)
    )
    client.epochs.tick()
    expect([...client.cores.keys()]).toEqual([2])
  })

  it("closes the old epoch once its last call there completes", () => {
    const client = new Client()
    client.call()
    client.reply(1, [1, 2], "epoch_closing", CHAIN)
    client.epochs.tick()
    expect(client.epochs.numbers).toEqual([1, 2])
    client.reply(1, [3, 4])
    client.epochs.tick()
    expect([...client.cores.keys()]).toEqual([2])
    client.reply(1, [1])
    expect(client.ends).toEqual([7])
  })
})

describe("a call whose epoch is over", () => {
  it("is retried once f + 1 stopped state machines have rejected it", () => {
    const client = new Client()
    client.call()
    const { session, index } = client.asked[0]!.it
    const reject = (node: NodeId) => {
      const error = { code: "epoch_ended", detail: "stopped", body: CHAIN } as const
      client.epochs.onReply(1, node, { kind: "reply", session, index, ...error })
      client.up(TWO)
      return client.asked.some(({ number }) => number === 2)
    }
    expect(reject(1)).toBe(false)
    expect(reject(2)).toBe(true)
  })

  it("is retried in the next epoch and completes once if a quorum rejects it", () => {
    const client = new Client()
    client.call()
    client.reply(1, [1, 2], "epoch_ended", CHAIN)
    client.up(TWO)
    expect(client.results).toEqual([])
    client.reply(1, [3], "epoch_ended", CHAIN)
    client.reply(2, [3, 4])
    expect(client.ends).toEqual([7])
    const [first, again] = [client.asked[0]!.it, client.asked.at(-1)!.it]
    expect(again.session).not.toBe(first.session)
  })

  it("fails with outcome_unknown if less than a quorum rejects it", () => {
    const client = new Client()
    client.call()
    client.reply(1, [1, 2], "epoch_ended", CHAIN)
    client.epochs.onGoodbye(1, 3, { code: "epoch_gone" })
    // Node 4 might still reject the call.
    expect(client.ends).toEqual([])
    client.reply(1, [4])
    expect(client.ends).toEqual(["outcome_unknown"])
    client.up(TWO)
    expect(client.asked.every(({ number }) => number === 1)).toBe(true)
  })

  it("waits for all correct members to reject it, even if a faulty member replied", () => {
    const client = new Client()
    client.call()
    client.reply(1, [2], "aborted")
    client.reply(1, [1, 4], "epoch_ended", CHAIN)
    expect(client.ends).toEqual([])
    client.reply(1, [3], "epoch_ended", CHAIN)
    client.up(TWO)
    client.reply(2, [3, 4])
    expect(client.ends).toEqual([7])
  })

  it("is retried once a quorum has rejected it or reported that the epoch ended", () => {
    const client = new Client()
    client.cores.get(1)!.linkDown(4, "not there yet")
    client.call()
    client.reply(1, [1, 2], "epoch_ended", CHAIN)
    client.epochs.onGoodbye(1, 4, { code: "epoch_gone", chain: CHAIN })
    client.up(TWO)
    client.reply(2, [3, 4])
    expect(client.ends).toEqual([7])
  })

  it("is retried if members that never received it report the next epoch", () => {
    const client = new Client()
    const cores = client.cores
    for (const node of [1, 2, 3]) cores.get(1)!.linkDown(node, "not there yet")
    client.call()
    for (const node of [1, 2, 3])
      client.epochs.onGoodbye(1, node, { code: "epoch_gone", chain: CHAIN })
    client.up(TWO)
    client.reply(2, [3, 4])
    expect(client.ends).toEqual([7])
  })

  it("is retried if no member received it and the remaining members have left", () => {
    const client = new Client()
    for (const node of [1, 2, 3, 4]) client.cores.get(1)!.linkDown(node, "not there yet")
    client.call()
    for (const node of [3, 4])
      client.epochs.onGoodbye(1, node, { code: "epoch_gone", chain: CHAIN })
    client.up(TWO)
    client.reply(2, [3, 4])
    expect(client.ends).toEqual([7])
  })

  it("is retried if it is a read that is waiting for an unreachable member", () => {
    const client = new Client()
    client.cores.get(1)!.linkDown(4, "not there")
    client.call(5_000, { call: "quorum", readOnly: true })
    client.reply(1, [1])
    for (const node of [1, 2]) {
      expect(client.asked.filter(({ number }) => number === 2)).toEqual([])
      client.epochs.onGoodbye(1, node, { code: "epoch_gone", chain: CHAIN })
    }
    client.up(TWO)
    client.reply(2, [3, 4])
    expect(client.ends).toEqual([7])
  })

  it("stops waiting for an unreachable member once a quorum has ended the epoch", () => {
    const client = new Client()
    client.cores.get(1)!.linkDown(4, "not there")
    client.call(5_000, { policy: first() })
    client.reply(1, [1], "epoch_ended", CHAIN)
    client.epochs.onGoodbye(1, 1, { code: "epoch_gone" })
    client.epochs.onGoodbye(1, 2, { code: "epoch_gone", chain: CHAIN })
    expect(client.ends).toEqual([])
    client.epochs.onGoodbye(1, 3, { code: "epoch_gone", chain: CHAIN })
    expect(client.ends).toEqual(["outcome_unknown"])
  })

  it("fails with outcome_unknown if it ran on some nodes before a quorum ended the epoch", () => {
    const client = new Client()
    client.cores.get(1)!.linkDown(4, "not there")
    client.call()
    client.reply(1, [1])
    client.reply(1, [2], undefined, bytes(8))
    client.epochs.moveTo(TWO)
    for (const node of [1, 2, 3]) client.epochs.onGoodbye(1, node, { code: "epoch_gone" })
    expect(client.ends).toEqual(["outcome_unknown"])
  })

  it("stays open and can succeed if only one node rejects it", () => {
    const client = new Client()
    client.call()
    client.epochs.onGoodbye(1, 1, { code: "epoch_gone" })
    client.reply(1, [2], "epoch_ended", CHAIN)
    client.reply(1, [3, 4])
    expect(client.ends).toEqual([7])
  })

  it("keeps its deadline and can be canceled after it moves to the next epoch", () => {
    const client = new Client()
    client.call(5_000)
    const cancel = client.call(5_000)
    client.nowMs += 4_000
    for (const node of [1, 2, 3]) {
      for (const { it } of client.asked.filter(({ to }) => to === node)) {
        const { session, index } = it
        const reply = { kind: "reply", session, index, code: "epoch_ended" } as const
        client.epochs.onReply(1, node, { ...reply, body: CHAIN })
      }
    }
    client.up(TWO)
    expect(client.asked.filter(({ number }) => number === 2)).toHaveLength(8)
    expect(client.asked.at(-1)!.it.deadlineMs).toBe(1_000)
    cancel()
    client.nowMs += 1_000
    client.cores.get(2)!.tick()
    expect(client.ends).toEqual(["deadline_exceeded"])
    expect(client.cores.get(2)!.size()["calls"]).toBe(0)
  })
})
