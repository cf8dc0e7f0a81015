/**
 * Checks failure reports against their runs: every line's node, time and value occurred, in that
 * order. A report is built from what handlers returned. This test instead takes times and order
 * from the event log, and values from what the engines received and wrote to their logs.
 */
import { Context } from "effect"
import { expect, it } from "vitest"
import type { Engine } from "../../src/server/engine/engine.ts"
import { tryDecode } from "../../src/server/engine/types/protocol.ts"
import type { WalEntry } from "../../src/server/engine/types/walRecord.ts"
import {
  checkRun,
  EventLog,
  type LoggedEvent,
  type Property,
  type SimulateOptions,
  type SimulationRun,
  toSimulateOptions,
  type Violation
} from "../../src/testing/internal.ts"
import { toCallKey } from "../../src/testing/invariants/callKey.ts"
import { stringify } from "../../src/testing/invariants/diff.ts"
import { makeReport } from "../../src/testing/report/report.ts"
import { formatMessage } from "../../src/testing/simulator/adversary/protocolObserver.ts"
import { formatNodes } from "../../src/testing/simulator/network/endpoints.ts"
import type { HandlerStep } from "../../src/testing/simulator/replica/stepLog.ts"
import { getMethodId, type Request } from "../../src/wire/messages/message.ts"
import { loadSuite } from "../bugs/suites.ts"
import { BROADCAST_OPTIONS, HastyBroadcast } from "../support/protocols/buggyBroadcast.ts"
import { findSeed, scaleSeeds } from "../support/seeds.ts"

/** An engine writes its log at the end of the turn, which the simulator delays by up to this. */
const TURN_MS = 2

/** A log entry that `node` wrote, or a message that it received `from` a peer or a client (0). */
interface Observation {
  readonly node: number
  readonly atMs: number
  readonly from?: number
  readonly item: WalEntry | Request
}

/** An observation in the report's terms, such as "echo in call 1" and `{text: "a"}`. */
interface Fact extends Observation {
  readonly subject: string
  readonly value: string
}

interface Evidence {
  readonly run: SimulationRun
  readonly events: ReadonlyArray<LoggedEvent>
  readonly facts: ReadonlyArray<Fact>
}

const toFacts = (run: SimulationRun, { spec }: SimulateOptions, seen: Observation): Array<Fact> => {
  const { item } = seen
  const { checkers, plan } = run.epochs[0]!
  const toFact = (subject: string, value: unknown) => [
    { ...seen, subject, value: stringify(value) }
  ]
  const nameCall = (call: { session: string; index: number }) =>
    checkers.formatCall(toCallKey(call.session, call.index))
  if (item.kind === "final")
    return toFact("reply", checkers.decodeReply(toCallKey(item.session, item.index), item.body))
  if (item.kind === "decided") {
    const commands = item.items.map(({ command: bytes, call }) => {
      const command = tryDecode(spec.stateful!.stateMachine!.command, bytes) ?? bytes
      return call ? { command, from: nameCall(call) } : command
    })
    return toFact(toCallKey(item.lane, item.index), commands)
  }
  if (item.kind !== "phase" && item.kind !== "request") return []
  const method = spec.methods.find(({ fullName }) => getMethodId(fullName) === item.method)
  if (method === undefined) return []
  const subject =
    item.kind === "request"
      ? nameCall(item)
      : formatMessage(method, item, plan.system, (...at) => checkers.formatInstance(...at))
  return toFact(subject, tryDecode(method.input, item.body))
}

/** Repeats a run, and returns the evidence together with a function that reports on the run. */
const observe = (options: SimulateOptions, property: Property | undefined) => {
  const [log, steps] = [new EventLog(1_000_000), [] as Array<HandlerStep>]
  const seen: Array<Observation> = []
  let time = { nowMs: 0 }
  const engine = (inner: Engine, node: number): Engine => {
    const step: Engine["step"] = (input) => {
      const atMs = time.nowMs
      if (input.kind === "request") seen.push({ node, atMs, from: 0, item: input.request })
      if (input.kind === "message" && input.message.kind === "phase")
        seen.push({ node, atMs, from: input.from, item: input.message })
      const outputs = inner.step(input)
      for (const output of outputs)
        if (output.kind === "store")
          seen.push(...output.record.entries.map((item) => ({ node, atMs, item })))
      return outputs
    }
    return Object.assign(Object.create(inner) as Engine, { step })
  }
  const script: SimulateOptions["script"] = ({ world }) => void (time = world.time)
  const checked = checkRun(
    { ...options, events: log, steps, script, decorate: { engine } },
    property
  )
  const { run } = checked
  const events = log.events()
  const evidence = { run, events, facts: seen.flatMap((it) => toFacts(run, options, it)) }
  const report = (violation: Violation) =>
    makeReport(options, { ...checked, violation }, events, steps).report
  return { evidence, report, violation: checked.violation! }
}

/** What one node, or the adversary, did according to a line of a chain. */
interface Claim {
  readonly line: string
  readonly atMs: number
  readonly node: number
  readonly handler: string | undefined
  readonly action: string
}

const parseLine = (line: string): Array<Claim> => {
  const pattern = /^ {2}at ([\d, ]+) ms: (?:fault:|nodes? ([\d, ]+)) (?:\((\S+)\) )?(.*)$/
  const [, times, nodes = "0", handler, action] = pattern.exec(line)!
  // A line with a single time claims that time for all of its nodes.
  const atMs = times!.split(", ").map(Number)
  return nodes
    .split(", ")
    .map((node, i) => ({ line, atMs: atMs[i] ?? atMs[0]!, node: +node, handler, action: action! }))
}

const parseChains = (report: string): Array<Array<Claim>> =>
  [...report.matchAll(/^What led to .*\n((?: {2}at .*\n)+)/gm)].map(([, lines]) =>
    lines!.trimEnd().split("\n").flatMap(parseLine)
  )

const DIRECTIVES: { readonly [verb: string]: string } = {
  sent: "forward",
  forwarded: "forward",
  decided: "apply",
  replied: "reply"
}

const isEventOf = (
  { run }: Evidence,
  { atMs, node, handler, action }: Claim,
  event: LoggedEvent
): boolean => {
  if (event.atMs !== atMs) return false
  if (event.kind === "fault") return node === 0 && action.startsWith(event.detail)
  if (event.at !== node || !("directives" in event)) return false
  const directive = DIRECTIVES[action.split(" ")[0]!]
  if (directive !== undefined && !event.directives.includes(directive)) return false
  if (event.kind === "handled") {
    const { name } = run.checkers.options.spec.methods.find((it) => it.fullName === event.method)!
    return `${handler}.`.startsWith(`${name}.`)
  }
  return handler === (event.kind === "timer" ? `timers.${event.name}` : event.name)
}

/** Checks that the claimed handlers and faults are a subsequence of the event log. */
const checkOrder = (evidence: Evidence, claims: ReadonlyArray<Claim>): void => {
  const { run, events } = evidence
  expect(claims.map(({ atMs }) => atMs)).toEqual(
    claims.map(({ atMs }) => atMs).sort((a, b) => a - b)
  )
  let position = 0
  for (const claim of claims.filter(({ action }) => action !== "restarted")) {
    // The event log omits most mirrored messages.
    const fault = run.faults.find(
      (it) => it.atMs === claim.atMs && claim.action.startsWith(it.text)
    )
    if (fault?.strategy === "mirror") continue
    position = events.findIndex((it, i) => i >= position && isEventOf(evidence, claim, it))
    expect(position, `occurred in this order: ${claim.line}`).toBeGreaterThanOrEqual(0)
    // A handler is logged when it returns, and so after the faults that it has triggered.
    while (claim.node !== 0 && events[position - 1]?.kind === "fault") position--
  }
}

const listCrashes = ({ events }: Evidence, node: number): ReadonlyArray<number> =>
  events.flatMap((it) => (it.kind === "halted" && it.at === node ? it.atMs : []))

/** Returns the facts with a subject and a value, in which "…" stands for any text. */
const select = ({ facts }: Evidence, subject: string, value: string): ReadonlyArray<Fact> => {
  const pattern = new RegExp(`^${value.split("…").map(RegExp.escape).join(".*")}$`)
  return facts.filter((it) => it.subject === subject && pattern.test(it.value))
}

const wasSent = (evidence: Evidence, { node, atMs }: Claim, text: string): boolean => {
  const [, subject, to, value] = /^(.*?)(?: to (nodes? [\d, ]+))?: (.*)$/.exec(text)!
  const facts = select(evidence, subject!, value!).filter(
    ({ item }) => to === undefined || (item.kind === "phase" && formatNodes(item.to ?? []) === to)
  )
  const writes = facts.filter((it) => it.node === node && it.from === undefined)
  // If a crash lost the vote and the node cast it again, the second one is the one that was sent.
  const { atMs: arrivedMs = atMs + TURN_MS } = facts.find((it) => it.from === node) ?? {}
  const write = writes.findLast((it) => it.atMs <= Math.max(arrivedMs, atMs + TURN_MS))
  if (write === undefined || write.atMs > atMs + TURN_MS) return false
  // The adversary can send a vote for a Byzantine node before that node does.
  if (arrivedMs < atMs && !evidence.run.strategies.has(node)) return false
  // A restarted node may repeat a vote that is in its log, but has not left it yet.
  return (
    write.atMs >= atMs || listCrashes(evidence, node).some((it) => write.atMs <= it && it <= atMs)
  )
}

const isRelayed = ({ item }: Fact): boolean => item.kind === "phase" && item.sequence === 0

const wasReceived = (evidence: Evidence, { node, atMs }: Claim, text: string): boolean => {
  const pattern = /^(.*?)(?: from nodes? ([\d, ]+?)(?: \(the adversary\))?)?: (.*)$/
  const [, subject, senders, value] = pattern.exec(text)!
  const facts = select(evidence, subject!, value!)
  // A member can relay a request that it has received.
  if (senders === undefined) return facts.some((it) => it.atMs <= atMs)
  // A node's own votes, and the votes in a proof, do not arrive as messages from their author.
  return senders
    .split(", ")
    .map(Number)
    .every((from) =>
      facts.some((it) =>
        it.from === undefined
          ? it.node === from && it.atMs <= atMs + TURN_MS
          : it.node === node && (it.from === from || isRelayed(it)) && it.atMs <= atMs
      )
    )
}

const isTrue = (evidence: Evidence, claim: Claim): boolean => {
  const { node, atMs, action } = claim
  const [, verb, text = ""] = /^(\S+) ?(.*)$/.exec(action)!
  const wrote = (subject: string, value: string) =>
    select(evidence, subject, value).some((it) => it.node === node && it.atMs <= atMs + TURN_MS)
  const hasHalted = listCrashes(evidence, node).includes(atMs)
  switch (node === 0 ? "fault" : verb) {
    case "sent":
      return wasSent(evidence, claim, text)
    case "handled":
      return wasReceived(evidence, claim, text)
    case "replied":
      return wrote("reply", text)
    case "decided":
      // The run can end, or the node can halt, before the decision is written.
      return (
        wrote(...(/^(\S+) as (.*)$/.exec(text)!.slice(1) as [string, string])) ||
        hasHalted ||
        atMs + TURN_MS > evidence.run.virtualMs
      )
    case "restarted": {
      const last = evidence.events.findLast((it) => it.at === node && it.atMs < atMs)
      return hasHalted || last?.kind === "halted"
    }
    default:
      // These claims have no value that an engine saw. `checkOrder` finds their events.
      return true
  }
}

/** Returns the report's claims. */
const checkReport = (evidence: Evidence, report: string): ReadonlyArray<Claim> => {
  const chains = parseChains(report)
  for (const claims of chains) {
    checkOrder(evidence, claims)
    const untrue = claims.filter((it) => !isTrue(evidence, it))
    expect(untrue, report).toEqual([])
  }
  const [end, otherEnd] = chains.map((claims) => claims.at(-1)!.action)
  if (otherEnd !== undefined) expect(end, report).not.toBe(otherEnd)
  return chains.flat()
}

const loadBug = async (suite: string, bug: string) =>
  loadSuite(suite, (await loadSuite(suite)).bugs[bug]!.edits)

const hasty = {
  options: toSimulateOptions(HastyBroadcast, BROADCAST_OPTIONS, Context.empty()),
  property: undefined
}

it.each([
  ["a hasty broadcast", async () => hasty, [/\(echo\S+\) replied/, /the adversary/]],
  ["Raft", () => loadBug("raft", "raft-votes-twice"), [/timers\./, /onTurnEnd/, /handled call/]],
  ["Paxos", () => loadBug("paxos", "paxos-ignore-reports"), [/restarted$/, /fault: /]],
  ["PBFT", () => loadBug("pbft", "pbft-small-ordering-quorum"), [/nodes \d, \d/]],
  ["Tendermint", () => loadBug("tendermint", "tendermint-small-quorum"), [/decided/]]
])("every line of a report occurred, in that order, for a bug in %s", async (_, load, wanted) => {
  const { options, property } = await load()
  const lines: Array<string> = []
  let failures = 0
  findSeed(`reports with the lines ${wanted.join(", ")}`, scaleSeeds(500), (seed) => {
    // The epilogues only make the runs that pass slower. A run with a script, which `observe` needs
    // to read the time, draws different faults.
    const without = ["longRun", "slowNetwork"] as const
    const seeded = { ...options, seed, without, script: () => {} }
    const plain = checkRun(seeded, property)
    if (plain.violation === undefined) return false
    const { evidence, report, violation } = observe(seeded, property)
    expect(evidence.run.hash).toBe(plain.run.hash)
    // Any node's last step can be traced, which yields more chains for the price of one run.
    const others = evidence.run.correct.map(
      (node): Violation => ({ property: "halt", nodes: [node], detail: "" })
    )
    for (const it of [violation, ...others])
      lines.push(...checkReport(evidence, report(it)).map(({ line }) => line))
    return ++failures >= scaleSeeds(2) && wanted.every((it) => lines.some((line) => it.test(line)))
  })
})
