/** Lists the handlers that are waiting at the end of a stalled run, from the nodes' own tables. */
import { describeCall, listOpenCalls } from "../../server/engine/calls/openCalls.ts"
import type { EngineState } from "../../server/engine/engineState.ts"
import type { Method, PhaseRule } from "../../server/engine/handlers/method.ts"
import { ProtocolLane, type VoteSet } from "../../server/engine/voting/lanes.ts"
import { type CallKey, toCallKey } from "../invariants/callKey.ts"
import { formatNodes } from "../simulator/network/endpoints.ts"
import type { SimulationRun } from "../simulator/run/simulateOptions.ts"
import { formatVote } from "./formatCauses.ts"

const WAITS_SHOWN = 10

interface Wait {
  readonly instance: CallKey
  readonly handler: string
  readonly why: string
  /** Names the call, or the votes that the handler runs for. */
  readonly where: string
}

/** @param failing the instance that the violation names, which is listed first */
export const formatStall = (run: SimulationRun, failing: CallKey | undefined): Array<string> => {
  const waits = run.nodes.flatMap(({ node, running }) => {
    const state = run.correct.includes(node) ? running?.engine.state : undefined
    const own = state ? [...listPhaseWaits(run, state), ...listCallWaits(run, state)] : []
    return own.map((wait) => ({ ...wait, node }))
  })
  const ordered = waits.toSorted((a, b) => +(b.instance === failing) - +(a.instance === failing))
  const byPlace = Map.groupBy(ordered, ({ handler, why, where }) => `${handler} ${why} ${where}`)
  const byText = Map.groupBy(byPlace.values(), (same) => {
    const { handler, why } = same[0]!
    return `${handler} on ${formatNodes(new Set(same.map(({ node }) => node)))} ${why}`
  })
  const lines = Array.from(byText, ([text, [first, ...others]]) => {
    const more = others.length > 0 ? `, and ${others.length} more` : ""
    return `  ${text} (${first![0]!.where}${more})`
  })
  const hidden = lines.length > WAITS_SHOWN ? [`  … ${lines.length - WAITS_SHOWN} more`] : []
  if (lines.length === 0) return ["No handler is waiting on a correct node."]
  return ["Waiting handlers:", ...lines.slice(0, WAITS_SHOWN), ...hidden]
}

/** Skips the indexes that are applied, and lists the latest rounds of an instance first. */
const listPhaseWaits = (run: SimulationRun, state: EngineState): ReadonlyArray<Wait> => {
  const phases = new Map([...state.handlers.byId.values()].map((it) => [it.number, it]))
  const instances = state
    .votedLanes()
    .flatMap(({ open }) => open.values().toSorted((a, b) => a.index - b.index))
    .filter(
      ({ lane, index, ended }) => !ended && !(lane instanceof ProtocolLane && index <= lane.applied)
    )
  return instances.flatMap((instance) =>
    instance.votes.toReversed().flatMap((voteSet) => {
      const phase = phases.get(voteSet.phase)!
      const at = { lane: instance.lane.key, index: instance.index, round: voteSet.round }
      const where = formatVote(run, { epoch: state.epoch.number, phase: phase.spec, at })
      return phase.rules.flatMap((rule) =>
        explainRule(state, phase, rule, voteSet).map((why) => ({
          instance: toCallKey(at.lane, at.index),
          handler: `${phase.spec.name}.${rule.name.replace(".quorum", "")}`,
          why,
          where
        }))
      )
    })
  )
}

const explainRule = (
  { system }: EngineState,
  phase: Method,
  rule: PhaseRule,
  voteSet: VoteSet
): ReadonlyArray<string> => {
  const { tally, unwakeableRules } = voteSet
  if (unwakeableRules & rule.bit) return ["returned wait, but read nothing that can change"]
  const reads = phase.protocol.waits.listReads(rule, voteSet)
  if (reads.length > 0) return [`returned wait, and waits for a change of ${reads.join(", ")}`]
  if (rule.trigger !== "agreed" && rule.trigger !== "heard") return []
  const sets = rule.trigger === "agreed" ? tally.groups.map((it) => it.voters) : [tally.voters]
  if (tally.count === 0 || sets.some((it) => rule.quorum.has(it))) return []
  const voters = sets.map((it) => it.ranks().map(system.member)).filter((it) => it.length > 0)
  const votes = rule.trigger === "agreed" ? "equal votes" : "votes"
  const isCounted = !system.isWeighted && !system.learners && Object.keys(system.rules).length === 0
  const { sizeMin, name } = rule.quorum
  const wanted = isCounted ? `a quorum of ${sizeMin} ${votes}` : `${votes} that satisfy "${name}"`
  const held = voters.map(formatNodes).sort().join(", and different votes from ")
  return [`waits for ${wanted}; has votes from ${held}`]
}

const listCallWaits = (run: SimulationRun, state: EngineState): ReadonlyArray<Wait> =>
  listOpenCalls(state).flatMap((call) => {
    const { method, request, effect, abstention } = describeCall(state, call)!
    const instance = toCallKey(call.session, call.index)
    const where = run.epochs[state.epoch.number - 1]!.checkers.formatCall(instance)
    const fullName = effect?.handler ?? method
    const spec = [...state.handlers.byId.values()].find((it) => it.spec.fullName === fullName)?.spec
    const wait = (why: string) => ({
      instance,
      handler: spec?.name ?? "a call",
      why,
      where
    })
    if (effect) return wait(`waits for its Effect: ${effect.lastError ?? effect.state}`)
    if (abstention !== undefined) return wait(`abstained: ${abstention}`)
    return wait(request ? "waits for another handler to reply" : "waits for the client's request")
  })
