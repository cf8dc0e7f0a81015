/** Checks the call table against an oracle under random schedules. */
import { describe, expect, it } from "vitest"
import { EMPTY_SIZE, TestClient } from "../../test/support/harnesses/callTable.ts"
import { CallOracle, type TrackedCall } from "../../test/support/models/callTableModel.ts"
import type { ErrorCode } from "../base/errorCode.ts"
import type { NodeId } from "../base/NodeId.ts"
import { Prng } from "../base/prng.ts"
import { threshold } from "../quorum/Policy.ts"
import { getOpenedMs } from "../wire/messages/laneKey.ts"
import type { Reply, Request } from "../wire/messages/message.ts"

const TRANSIENT = [
  "resource_exhausted",
  "too_early",
  "redirect",
  "window_full",
  "not_ready"
] as const
const FINAL = ["invalid_argument", "internal", "aborted", "handler_threw"] as const
/** Error codes that guarantee that the attempt did not run. */
const NOT_RUN: ReadonlySet<ErrorCode> = new Set(["too_early", "redirect", "window_full"])
const KINDS = ["multiparty", "quorum", "quorum", "rpc", "multicast"] as const

interface Attempt {
  readonly to: NodeId
  readonly request: Request
  readonly call: TrackedCall
}

class Run {
  readonly random: Prng
  readonly client: TestClient
  readonly oracle: CallOracle
  readonly nodes: number
  readonly ids = new Map<TrackedCall, number>()
  /** Attempts that nodes have received but not yet answered. */
  held: Array<Attempt> = []
  readonly past: Array<{ readonly attempt: Attempt; readonly reply: Reply }> = []

  constructor(seed: number) {
    this.random = new Prng(seed)
    this.nodes = 1 + this.random.below(5)
    const windowCalls = 1 + this.random.below(8)
    this.client = new TestClient({
      nodes: this.nodes,
      model: this.random.pick(["crash", "byzantine"]),
      limits: { windowCalls, linkQueueBytesMax: this.random.pick([40, 400, 1_000_000]) },
      random: (below) => this.random.below(below)
    })
    this.oracle = new CallOracle(this.client, windowCalls)
  }

  step(): void {
    const { random } = this
    this.oracle.step++
    const dice = random.below(100)
    if (dice < 22) this.start()
    else if (dice < 27) this.cancel()
    else if (dice < 60) this.answer(random.chance(350))
    else if (dice < 64) this.repeatReply()
    else if (dice < 72) this.linkDown()
    else if (dice < 84) this.linkUp()
    else this.client.pass(random.below(random.pick([3, 60, 800])))
    this.settle()
  }

  /** Drains the sent messages and checks them against the oracle. */
  settle(): void {
    for (const { to, message } of this.client.take()) {
      this.oracle.sent(to, message)
      if (message.kind !== "request") continue
      const call = this.oracle.calls.find(({ body }) => body === message.body)!
      this.held.push({ to, request: message, call })
    }
    this.oracle.check(this.client.core.size()["calls"]!)
  }

  start(timeoutMs = this.random.pick([20, 400, 5_000, 60_000])): void {
    const { random, client, oracle } = this
    const kind = random.pick(KINDS)
    const size = kind === "rpc" ? 1 : 1 + random.below(this.nodes)
    const members = [...client.system.members]
    const targets = Array.from({ length: size }, () =>
      members.splice(random.below(members.length), 1)
    )
    const call: TrackedCall = {
      number: oracle.calls.length + 1,
      kind,
      targets: targets.flat(),
      needed: kind === "multicast" ? size : 1 + random.below(size),
      dueMs: client.nowMs + timeoutMs,
      body: new Uint8Array(1 + random.below(20)),
      replied: new Set(),
      failed: new Set(),
      expired: new Set(),
      counted: [],
      names: new Map(),
      attempts: new Map(),
      unclear: new Map(),
      repeated: new Set(),
      canceled: false,
      ends: 0,
      endedStep: 0,
      result: undefined
    }
    oracle.calls.push(call)
    const policy = threshold<number>(call.needed)
    const id = client.core.start({
      method: 7,
      call: kind,
      targets: call.targets,
      body: () => call.body,
      decode: (body) => {
        if (body.length === 0) throw new Error("empty")
        return body[0]!
      },
      policy: {
        start: (system, ranks) => {
          const count = policy.start(system, ranks)
          const add: typeof count.add = (from, reply) => {
            call.counted.push(from)
            return count.add(from, reply)
          }
          return { ...count, add }
        }
      },
      timeoutMs,
      hedgeMs: random.chance(300) ? random.below(200) : undefined,
      done: (result) => {
        call.ends++
        call.result = result
        call.endedStep = oracle.step
      }
    })
    this.ids.set(call, id)
  }

  cancel(): void {
    const open = this.oracle.open()
    if (open.length === 0) return
    const call = this.random.pick(open)
    call.canceled = true
    this.client.core.cancel(this.ids.get(call)!)
    call.endedStep = this.oracle.step
  }

  /** Answers a random attempt. If `withError` is set, the reply is an error or is malformed. */
  answer(withError: boolean): void {
    if (this.held.length === 0) return
    const { random } = this
    const [attempt] = this.held.splice(random.below(this.held.length), 1)
    const reply: Reply = { ...toCallId(attempt!), kind: "reply", body: Uint8Array.of(1) }
    if (!withError) return this.deliver(attempt!, reply)
    const dice = random.below(10)
    if (dice === 0) this.deliver(attempt!, { ...reply, body: new Uint8Array(0) })
    else if (dice === 1) this.expire(attempt!, reply)
    else if (dice < 4) this.deliver(attempt!, { ...reply, code: random.pick(FINAL) })
    else {
      const code: ErrorCode = random.pick(TRANSIENT)
      this.deliver(attempt!, { ...reply, code, node: 1 + random.below(this.nodes + 1) })
    }
  }

  expire(attempt: Attempt, reply: Reply): void {
    const expiryWatermarkMs = getOpenedMs(attempt.request.session) + this.random.below(3) - 1
    this.tell(attempt.to, expiryWatermarkMs)
    this.deliver(attempt, {
      ...reply,
      code: "session_expired",
      expiryWatermarkMs: expiryWatermarkMs
    })
  }

  tell(node: NodeId, expiryWatermarkMs: number): void {
    if (expiryWatermarkMs > this.client.nowMs + this.client.limits.sessionAheadMsMax) return
    const { expiryWatermarkMs: watermarks } = this.oracle
    watermarks.set(node, Math.max(watermarks.get(node) ?? 0, expiryWatermarkMs))
  }

  deliver(attempt: Attempt, reply: Reply): void {
    const { oracle } = this
    const { call, to, request } = attempt
    const current = oracle.called(call, to) === `${request.session}/${request.index}`
    if (current && oracle.expected(call) === "open" && !oracle.final(call, to)) {
      this.expect(attempt, reply)
    }
    this.past.push({ attempt, reply })
    this.client.core.onReply(to, reply)
  }

  /** Updates the oracle with a reply that the call table must count. */
  expect({ call, to, request }: Attempt, { code, body }: Reply): void {
    const attempt = call.attempts.get(to)!
    // A Byzantine node's claim that the attempt did not run cannot be trusted.
    if (code !== undefined && NOT_RUN.has(code) && this.client.system.model === "crash")
      call.unclear.set(to, call.unclear.get(to)! - 1)
    if (code === undefined) (body.length === 0 ? call.failed : call.replied).add(to)
    else if (TRANSIENT.some((transient) => transient === code)) attempt.refused = true
    else if (code === "session_expired" && this.oracle.renames(call, to, request)) {
      call.repeated.add(to)
      call.names.delete(to)
      call.attempts.delete(to)
      call.unclear.delete(to)
    } else {
      call.failed.add(to)
      if (code === "session_expired") call.expired.add(to)
    }
  }

  /** Duplicates an earlier reply. Errors are never duplicated, because each ends one attempt. */
  repeatReply(): void {
    const final = this.past.filter(({ reply }) => reply.code === undefined)
    if (final.length === 0) return
    const { attempt, reply } = this.random.pick(final)
    this.deliver(attempt, reply)
  }

  linkDown(): void {
    const node = 1 + this.random.below(this.nodes)
    this.client.down(node, "truncated")
    this.held = this.held.filter(({ to }) => to !== node)
  }

  linkUp(node = 1 + this.random.below(this.nodes)): void {
    const { random, client, oracle } = this
    const expiryWatermarkMs = random.chance(800) ? 0 : client.nowMs + random.below(200)
    oracle.link.set(node, (oracle.link.get(node) ?? 0) + 1)
    this.held = this.held.filter(({ to }) => to !== node)
    this.tell(node, expiryWatermarkMs)
    client.hello(node, expiryWatermarkMs)
  }

  /** Ends all faults by restoring every link and answering every attempt. */
  heal(): void {
    for (const node of this.client.system.members) {
      this.linkUp(node)
      this.settle()
    }
    for (let i = 0; i < 20 * this.oracle.calls.length; i++) {
      this.oracle.step++
      if (this.held.length > 0) this.answer(false)
      else this.client.pass(1)
      this.settle()
    }
    this.client.pass(this.client.limits.retryMsMax)
    this.settle()
    while (this.held.length > 0) {
      this.oracle.step++
      this.answer(false)
      this.settle()
    }
  }
}

const toCallId = ({ request: { session, index } }: Attempt) => ({ session, index })

describe("CallTable under link failures and lost, duplicated or invalid replies", () => {
  it.each(Array.from({ length: 10 }, (_, i) => i * 10))(
    "completes each call once with the oracle's result, for seeds from %i",
    (from) => {
      for (let seed = from; seed < from + 4; seed++) {
        const run = new Run(seed)
        try {
          for (let i = 0; i < 250; i++) run.step()
          const late = run.oracle.open().filter(({ dueMs }) => dueMs > run.client.nowMs + 30_000)
          run.heal()
          for (const call of late) expect(call.result).toBeDefined()
          run.client.pass(60_000)
          run.settle()
          expect(run.client.core.size()).toMatchObject({
            ...EMPTY_SIZE,
            sessions: expect.any(Number)
          })
          for (let i = 0; i < 10; i++) run.start()
          run.client.core.close()
          expect(run.client.core.size()).toEqual(EMPTY_SIZE)
        } catch (error) {
          throw new Error(`seed ${seed}: ${(error as Error).message}`, { cause: error })
        }
      }
    }
  )
})
