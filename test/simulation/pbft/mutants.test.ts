/**
 * Injects bugs into PBFT, and checks that the tests detect them. docs/protocols/pbft-attacks.md
 * lists these bugs and the view-change bugs by the part of the protocol that they break.
 */
import { create, fromBinary, toBinary } from "@bufbuild/protobuf"
import { expect, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import { Quorum, StateMachine } from "quorate"
import type { Result } from "quorate/gen/quorate/v1/application_pb.js"
import { operation } from "quorate/testing"
import type { ReplicaDecorator } from "#internal/testing"
import { ATTACKS } from "../../../apps/pbft/cli/attacks.ts"
import { makeClient } from "../../../apps/pbft/client.ts"
import { ledger } from "../../../apps/pbft/ledger.ts"
import { pbft } from "../../../apps/pbft/protocol.ts"
import { store } from "../../../apps/pbft/store.ts"
import { BatchSchema, ProposalSchema, RelayedSchema } from "../../../gen/pbft/v1/pbft_pb.ts"
import { Pbft } from "../../../gen/pbft/v1/pbft_quorate.ts"
import { ignoresRetransmits, reexecutesCalls, replyBeforeDurable, wrapStep } from "../mutations.ts"
import {
  CHECKPOINT_EVERY,
  expectView,
  get,
  type Handler,
  mutateProposals,
  overrideHandlers,
  proposeFirst,
  put,
  runScenario,
  startAfter,
  withSmallWindow,
  writer
} from "./byzantine.ts"
import {
  client,
  DISAGREEMENT,
  dropMessages,
  oneCall,
  SEEDS,
  STALLED,
  testMutants,
  twoOfFour,
  withContext
} from "./mutate.ts"

const NOT_LINEARIZABLE = /^not linearizable/

const reversed = withContext(({ self, apply }) => ({
  apply: (commands: ReadonlyArray<unknown>, how: object) =>
    apply(self % 2 === 0 ? commands.toReversed() : commands, how)
}))

/** Proposes empty batches for all slots up to the first checkpoint. */
const fillingSlots: Handler = ({ state: { view, next }, forward }, correct) =>
  next > 1
    ? correct()
    : Array.from({ length: CHECKPOINT_EVERY }, (_, at) =>
        forward.prePrepare({ view, slot: at + 1, batch: {} })
      )

/** Only node 3 learns that a quorum has prepared the first batches. */
const onlyToNode3 = dropMessages(
  (phase, to) =>
    phase === "commit" || (phase === "prePrepare" && to === 4) || (phase === "prepare" && to !== 3)
)

/** Requests from more clients than a node accepts on a peer's word when `sessionsMax` is 128. */
const invented = Array.from({ length: 70 }, (_, at) =>
  client.put(client.session(at + 1, 50_000), 1, at < 69 ? "y" : "z", "invented")
)
const readsZ = Effect.andThen(startAfter(200, put("x", "a")), get("z"))

const nothingTakenBack: ReplicaDecorator["engine"] = (engine) => {
  for (const machine of engine.state.machines.values()) {
    const { rollback } = machine
    Object.assign(machine, {
      rollback(this: any, index: number) {
        for (const { undos } of this.tentative) undos.length = 0
        rollback.call(this, index)
      }
    })
  }
  return engine
}

testMutants({
  "prepare and commit quorums of two out of four": {
    expectedFailure: DISAGREEMENT,
    handlers: { prepare: twoOfFour, commit: twoOfFour },
    attack: ATTACKS["equivocate"]!,
    small: { nodes: 3, recipients: (call) => [call + 1], timers: [0, 1, 0], steps: 4 }
  },
  "a prepared batch that is treated as committed": {
    expectedFailure: DISAGREEMENT,
    handlers: {
      prepare: withContext(({ apply }) => ({ apply: (commands: unknown) => apply(commands) }))
    },
    attack: onlyToNode3
  },
  "calls that execute every time they are ordered": {
    expectedFailure: /state: at \S+, node \d holds/,
    mutant: { engine: reexecutesCalls },
    faultyProtocol: mutateProposals((batch, { batches }) => {
      const old = [...batches.values()].flatMap(
        (one) => fromBinary(BatchSchema, one.bytes).requests
      )
      return { ...batch, requests: [...(batch.requests ?? []), ...old] }
    })
  },
  "backups that do not relay client requests to the primary": {
    expectedFailure: /AssertionError/,
    handlers: {
      tick: withContext(({ forward, wait }) => ({ forward: { ...forward, relay: () => wait } }))
    },
    node: 4,
    faultyProtocol: overrideHandlers({ tick: ({ forward }) => forward.relay(oneCall) }),
    attack: dropMessages((phase, to) => phase === "relay" && to === 1),
    clients: [Effect.andThen(startAfter(2_000, put("x", "a")), expectView(0))]
  },
  "replicas that never send a large result in full": {
    expectedFailure: STALLED,
    mutant: {
      engine: wrapStep((step) => (input) => {
        if (input.kind !== "request") return step(input)
        return step({ ...input, request: { ...input.request, designated: 1 } })
      })
    },
    attack: ATTACKS["silent"]!,
    limits: { digestedBytesMin: 0 }
  },
  "watermarks that advance one slot too far": {
    expectedFailure:
      /set the low watermark of lane "slots" to \d+, which is beyond the next index to apply/,
    handlers: {
      checkpoint: withContext(({ setLowWatermark }) => ({
        setLowWatermark: (lane: string, slot: number) => setLowWatermark(lane, slot + 1)
      }))
    },
    faultyProtocol: overrideHandlers({ onTurnEnd: fillingSlots }),
    small: { nodes: 1, slots: 2, steps: 1 }
  },
  "replicas that execute a batch in a different order": {
    expectedFailure: DISAGREEMENT,
    handlers: { prepare: reversed, commit: reversed },
    clients: ["a", "b", "c", "d"].map((name) => writer(name)),
    // The second primary proposes both calls at once.
    small: { nodes: 2, recipients: () => [2], timers: [0, 1], steps: 12 }
  },
  "replicas that do not roll back tentative execution": {
    expectedFailure: DISAGREEMENT,
    mutant: { engine: nothingTakenBack },
    attack: onlyToNode3,
    protocol: withSmallWindow(pbft(ledger)),
    clients: ["ann", "bob"].map((value) =>
      makeClient(ledger).submit({ operation: { case: "open", value } })
    )
  },
  "reads that do not wait for tentatively executed requests": {
    expectedFailure: NOT_LINEARIZABLE,
    handlers: {
      read: ({ message, lanes, read }) => read(message, { index: lanes.slots.applied })
    },
    attack: ATTACKS["forge"]!
  },
  "a checkpoint quorum of two out of four": {
    expectedFailure: /forwarded a message to viewChange that fails the phase's "isValid" check/,
    handlers: { checkpoint: twoOfFour },
    faultyProtocol: overrideHandlers({ onTurnEnd: fillingSlots }),
    attack: {
      toMember: ({ phase, body }) => {
        const { slot = 0 } = phase === "prePrepare" ? fromBinary(ProposalSchema, body) : {}
        return slot > CHECKPOINT_EVERY ? undefined : body
      }
    },
    small: { nodes: 2, slots: 2, recipients: () => [1], timers: [1, 0], steps: 7 }
  },
  "replicas that fetch a snapshot that only one replica announced": {
    expectedFailure: STALLED,
    handlers: {
      checkpoint: withContext(({ system }) => ({
        system: { ...system, oneCorrect: { ...system.oneCorrect, has: () => true } }
      }))
    },
    faultyProtocol: overrideHandlers({
      tick: ({ forward }) =>
        forward.checkpoint({ slot: 1_000, digest: new Uint8Array(32), length: 1 })
    }),
    attack: dropMessages((phase) => phase !== "checkpoint")
  },
  "messages that are not retransmitted after a link failure": {
    expectedFailure: /P5|never completed/,
    mutant: ignoresRetransmits,
    faults: "all"
  },
  "replicas that do not join their peers in preparing a call": {
    expectedFailure: STALLED,
    handlers: {
      prepare: withContext(({ forward, wait }) => ({
        forward: { ...forward, prepare: () => wait }
      }))
    },
    node: 4,
    faultyProtocol: overrideHandlers({ tick: ({ forward }) => forward.relay(oneCall) }),
    // Node 3 receives enough invented requests to leave no capacity for the real call.
    attack: {
      toMember: ({ phase, to }) => {
        if (phase !== "relay") return undefined
        const relayed = to === 3 ? { number: 1, requests: invented } : oneCall
        return toBinary(RelayedSchema, create(RelayedSchema, relayed))
      }
    },
    clients: [startAfter(1_000, put("x", "a"))],
    limits: { sessionsMax: 128 }
  },
  "requests whose signatures are not verified": {
    expectedFailure: NOT_LINEARIZABLE,
    mutant: {
      spec: (spec) => ({ ...spec, methods: spec.methods.map(({ proofs: _, ...rest }) => rest) })
    },
    faultyProtocol: proposeFirst({
      ...client.put(client.session(1), 1, "z", "a"),
      signature: new Uint8Array(64)
    }),
    clients: [readsZ]
  },
  "backups that prepare calls from clients that the primary invented": {
    expectedFailure: NOT_LINEARIZABLE,
    handlers: { prePrepare: withContext(() => ({ calls: { hasSeen: () => true } })) },
    faultyProtocol: proposeFirst(...invented),
    clients: [readsZ],
    limits: { sessionsMax: 128 }
  },
  "messages that are sent before they are persisted": {
    expectedFailure: /P11/,
    mutant: replyBeforeDurable
  }
})

it("simulation detects a client that does not order a read on which replicas disagree", () => {
  const request = StateMachine.encodeOperation(store, { operation: { case: "get", value: "x" } })
  const same = Quorum.matching(({ content }: Result) => content, { quorum: (it) => it.quorum })
  const reader = operation(
    "get",
    { key: "x" },
    Pbft.use((pbft) => pbft.read(request, { policy: same }))
  )
  const clients = [writer("a"), writer("b"), startAfter(200, reader)]
  const scenario = { attack: ATTACKS["forge"]!, clients }
  expect(SEEDS.some((seed) => STALLED.test(runScenario({ ...scenario, seed }).reason ?? ""))).toBe(
    true
  )
})
