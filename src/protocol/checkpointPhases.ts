/** Adds the messages of src/server/engine/replication/checkpoints.ts to a protocol. */
import { CheckpointSchema, StableCheckpointSchema } from "../../gen/quorate/v1/checkpoint_pb.ts"
import {
  type MethodSpec,
  type PhaseSpec,
  POSITION_BYTES_MAX,
  ProtocolDefinitionError,
  type ProtocolSpec
} from "../server/engine/types/protocol.ts"
import { getCodec } from "./codec.ts"
import { makeProofFinder } from "./findProofs.ts"

/** A position, a digest and two numbers. */
const CHECKPOINT_BYTES_MAX = POSITION_BYTES_MAX + 96

const toPhase = (service: string, name: string, handler: PhaseSpec) =>
  ({
    name: name.toLowerCase(),
    fullName: `${service}/${name}`,
    call: "phase",
    forwards: ["stable"],
    replies: [],
    handler: { lane: "checkpoints", index: () => 1, ...handler }
  }) as const

const makePhases = (service: string): ReadonlyArray<MethodSpec> => [
  {
    ...toPhase(service, "Checkpoint", {
      round: ({ index }) => index,
      agreed: ({ votes, adoptCheckpoint }) => adoptCheckpoint(votes.certificate)
    }),
    input: getCodec(CheckpointSchema),
    output: getCodec(CheckpointSchema),
    signed: true,
    maxBytes: CHECKPOINT_BYTES_MAX
  },
  {
    ...toPhase(service, "Stable", {
      round: ({ votes }) => votes?.round ?? 0,
      each: ({ message: { votes }, adoptCheckpoint }) => (votes ? adoptCheckpoint(votes) : [])
    }),
    input: getCodec(StableCheckpointSchema),
    output: getCodec(StableCheckpointSchema),
    proofs: makeProofFinder(StableCheckpointSchema)!
  }
]

/**
 * Returns the protocol unchanged unless it declares `onCheckpoint`.
 * @throws ProtocolDefinitionError if it then lacks a state machine, or uses a reserved name
 */
export const addCheckpointPhases = (spec: ProtocolSpec): ProtocolSpec => {
  const { name, methods, stateful } = spec
  if (stateful?.onCheckpoint === undefined) return spec
  const { lanes = {}, stateMachine } = stateful
  if (stateMachine === undefined)
    throw new ProtocolDefinitionError(`${name} has the hook "onCheckpoint", but no state machine`)
  const phases = makePhases(name)
  if ("checkpoints" in lanes || methods.some((it) => phases.some(({ name }) => name === it.name))) {
    throw new ProtocolDefinitionError(
      `the hook "onCheckpoint" of ${name} adds the phases Checkpoint and Stable and the lane ` +
        '"checkpoints"; remove or rename your own'
    )
  }
  const log = stateMachine.lane ?? Object.keys(lanes)[0]!
  const added = {
    [log]: { ...lanes[log], manualWatermark: true },
    checkpoints: { rounds: "latest" }
  } as const
  return {
    name,
    methods: [...methods, ...phases],
    stateful: { ...stateful, lanes: { ...lanes, ...added } }
  }
}
