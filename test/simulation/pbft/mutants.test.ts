/**
 * Attacks PBFT with the injected bugs that test/bugs/protocols/pbft.ts cannot hold: bugs in the
 * engine, and bugs whose only symptom is an expectation of their own script.
 */
import { fromBinary } from "@bufbuild/protobuf"
import { expect, it } from "@effect/vitest"
import * as Effect from "effect/Effect"
import { StateMachine } from "quorate"
import { ATTACKS } from "../../../apps/pbft/cli/attacks.ts"
import { ledger } from "../../../apps/pbft/ledger.ts"
import { pbft } from "../../../apps/pbft/protocol.ts"
import { Ledger } from "../../../gen/pbft/v1/applications_pb.ts"
import { BatchSchema } from "../../../gen/pbft/v1/pbft_pb.ts"
import { Pbft } from "../../../gen/pbft/v1/pbft_quorate.ts"
import type { ReplicaDecorator } from "../../../src/testing/internal.ts"
import { ignoresRetransmits, reexecutesCalls, replyBeforeDurable, wrapStep } from "../mutations.ts"
import {
  ColludingClient,
  dropMessages,
  expectView,
  get,
  type Handlers,
  invented,
  mutateProposals,
  oneAtATime,
  oneCall,
  overrideHandlers,
  proposeFirst,
  put,
  runScenario,
  type ScenarioOptions,
  startAfter,
  withContext,
  withSmallWindow
} from "./byzantine.ts"

/** An injected bug, either in the handlers or in the node that runs them. */
interface Mutant extends ScenarioOptions {
  readonly expectedFailure: RegExp
  readonly handlers?: Handlers
  readonly mutant?: ReplicaDecorator
}

const DISAGREEMENT = /agreement|conflicting commands were decided/
const STALLED = /^liveness: an operation did not complete/
const NOT_LINEARIZABLE = /^not linearizable/
const SEEDS = Array.from({ length: 50 }, (_, at) => at + 1)

/** Only node 3 learns that a quorum has prepared the first batches. */
const onlyToNode3 = dropMessages(
  (phase, to) =>
    phase === "commit" || (phase === "prePrepare" && to === 4) || (phase === "prepare" && to !== 3)
)

const client = new ColludingClient()
const readsZ = Effect.andThen(startAfter(200, put("x", "a")), get("z"))

const nothingTakenBack: ReplicaDecorator["engine"] = (engine) => {
  for (const machine of engine.state.machines.values()) {
    const { rollback } = machine
    Object.assign(machine, {
      rollback(this: any, index: number) {
        for (const { journal } of this.tentative) journal.undo = () => {}
        rollback.call(this, index)
      }
    })
  }
  return engine
}

const MUTANTS: { readonly [name: string]: Mutant } = {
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
  "replicas that do not roll back tentative execution": {
    expectedFailure: DISAGREEMENT,
    mutant: { engine: nothingTakenBack },
    attack: onlyToNode3,
    protocol: withSmallWindow(pbft(ledger)),
    clients: ["ann", "bob"].map((name) => StateMachine.client(Ledger, Pbft).open({ name }))
  },
  "messages that are not retransmitted after a link failure": {
    expectedFailure: /P5|never completed/,
    mutant: ignoresRetransmits,
    faults: "all"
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
  "messages that are sent before they are persisted": {
    expectedFailure: /P11/,
    mutant: replyBeforeDurable
  },
  "backups that do not relay client requests to the primary": {
    expectedFailure: /AssertionError/,
    handlers: {
      tick: withContext(({ forward }) => ({ forward: { ...forward, relay: () => [] } }))
    },
    node: 4,
    faultyProtocol: overrideHandlers({ tick: ({ forward }) => forward.relay(oneCall) }),
    attack: dropMessages((phase, to) => phase === "relay" && to === 1),
    clients: [Effect.andThen(startAfter(2_000, put("x", "a")), expectView(0))]
  },
  "backups that prepare calls from clients that the primary invented": {
    expectedFailure: NOT_LINEARIZABLE,
    handlers: { prePrepare: withContext(() => ({ calls: { hasSeen: () => true } })) },
    faultyProtocol: proposeFirst(...invented),
    clients: [readsZ],
    isOpen: true,
    limits: { sessionsMax: 128 }
  },
  "backups that keep a primary that serves one call at a time": {
    expectedFailure: /AssertionError/,
    handlers: {
      tick: withContext(({ calls }) => {
        const after = () => (calls.oldest === undefined ? [] : [calls.oldest])
        return { calls: Object.create(calls, { after: { value: after } }) }
      })
    },
    ...oneAtATime
  }
}

it.each(Object.entries(MUTANTS))(
  "detects %s",
  (_, { expectedFailure, handlers, mutant, ...tried }) => {
    const found = SEEDS.find((seed) => {
      const { reason = "" } = runScenario({ ...tried, seed }, handlers, mutant)
      return expectedFailure.test(reason) && runScenario({ ...tried, seed }).reason === undefined
    })
    expect(found).toBeDefined()
  }
)
