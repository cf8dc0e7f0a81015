/**
 * Describes a node's protocols for its hello. A member may have methods that another lacks, with
 * two exceptions:
 * - The lanes, multiparty calls and phases of a service with lanes, because a node cannot skip a
 *   vote in a lane.
 * - A method that carries proofs. A node that lacked it would not verify the proofs inside such a
 *   signed message, and could relay a forgery for which its peers would blame it.
 */
import { DEFINITIONS_LENGTH_MAX, formatDefinitions, REQUIRED } from "../../wire/definitions.ts"
import {
  getPhaseSpec,
  type LaneSpec,
  type MethodSpec,
  ProtocolDefinitionError,
  type ProtocolSpec
} from "./types/protocol.ts"

/** @throws ProtocolDefinitionError if the description does not fit in a hello */
export const describeProtocols = (protocols: ReadonlyArray<ProtocolSpec>): string => {
  const definitions = protocols.flatMap(({ name, methods, stateful }) => {
    const lanes = Object.entries(stateful?.lanes ?? {})
    return [
      ...lanes.map(([lane, spec]) => [`${name}:${lane}`, describeLane(spec)] as const),
      ...methods.map((it) => [it.fullName, describeMethod(it, lanes.length > 0)] as const)
    ]
  })
  const text = formatDefinitions(new Map(definitions))
  if (text.length <= DEFINITIONS_LENGTH_MAX) return text
  throw new ProtocolDefinitionError(
    `too many methods: their list has ${text.length} bytes (limit: ${DEFINITIONS_LENGTH_MAX})`
  )
}

const describeLane = ({ window, rounds, manualWatermark, grows, perMember }: LaneSpec) =>
  toOptions({ window, rounds, manualWatermark, grows, perMember, [REQUIRED]: "lanes" })

const describeMethod = (method: MethodSpec, hasLanes: boolean) => {
  const { call, isLongPoll, isThreshold, signed, nested, proofs, proofFields = true } = method
  const { lane, rounds, perNode, sendBeforeSync } = getPhaseSpec(method)
  const usesLanes = hasLanes && (call === "phase" || call === "multiparty")
  return toOptions({
    call,
    stream: isLongPoll,
    signed: isThreshold === true ? "threshold" : signed,
    lane,
    rounds: nested?.rounds ?? rounds,
    keys: nested?.keys,
    perNode,
    sendBeforeSync,
    proofs: proofs && proofFields,
    [REQUIRED]: usesLanes ? "lanes" : proofs && "proofs"
  })
}

/** Omits the defaults, so that stating one is no change. */
const toOptions = (options: { readonly [name: string]: string | number | boolean | undefined }) =>
  new Map(
    Object.entries(options).flatMap(([name, value = false]) =>
      value === false || value === 1 ? [] : [[name, String(value)] as const]
    )
  )
