/**
 * Three versions of a service that books payments. Version 2 defines new methods, and version 3
 * also sends votes in the new phases.
 *
 * `vote` and `audit` both choose a payment. `commit` and `seal` both spread it, and whichever has
 * a quorum first books it. A node that finishes by `commit` no longer amplifies `seal`, so one that
 * finishes by `seal` sends `commit` too. Large payments are only sealed, so version 1 misses them.
 *
 * Version 1 drops the field `memo` from what it forwards, so the nodes agree only on the amount.
 */
import { Context, Data, Effect, Layer, Random } from "effect"
import type { Simulation, Verdict } from "quorate/testing"
import type { ProtocolSpec } from "../../src/server/engine/types/protocol.ts"
import { toNodeProtocols } from "../../src/testing/internal.ts"
import { NewBooking, OldBooking } from "./bookingService.ts"

export interface Row {
  readonly call: string
  readonly phase: string
  readonly cents: number
}

class Unavailable extends Data.TaggedError("Unavailable") {}

export class Ledger extends Context.Service<
  Ledger,
  { readonly book: (row: Row) => Effect.Effect<void, Unavailable> }
>()("booking/Ledger") {}

/** Succeeds with the reply to the call. */
export const book = (call: { readonly key: string }, phase: string, cents: number) =>
  Effect.as(
    Ledger.use((ledger) => ledger.book({ call: call.key, phase, cents })),
    { cents }
  )

const isLarge = (cents: number) => cents > 100

export const v1 = OldBooking.protocol({
  submit: ({ message, forward }) => forward.vote(message),
  vote: {
    agreeOn: ({ cents }) => cents,
    agreed: ({ votes: { value: cents }, forward }) =>
      isLarge(cents) ? [] : forward.commit({ cents })
  },
  commit: {
    agreed: {
      oneCorrect: ({ votes, forward }) => forward.commit(votes.value),
      quorum: ({ votes, call, reply }) => Effect.map(book(call, "commit", votes.value.cents), reply)
    }
  }
})

const BUGGY_REFUND = -13

const getCallName = ({ cents }: { readonly cents: number }) => (cents < 0 ? "refund" : "submit")

const makeNewVersion = (usesNewPhases: boolean) =>
  NewBooking.protocol({
    submit: ({ message, forward }) =>
      usesNewPhases && message.memo !== "" ? forward.audit(message) : forward.vote(message),
    refund: ({ message, forward }) => {
      if (message.cents === BUGGY_REFUND) throw new Error("a bug in the handler")
      return forward.vote(message)
    },
    vote: {
      agreeOn: ({ cents }) => cents,
      agreed: ({ votes: { value: cents }, forward }) => {
        if (usesNewPhases) return forward.seal({ cents })
        return isLarge(cents) ? [] : forward.commit({ cents })
      }
    },
    audit: { agreed: ({ votes, forward }) => forward.seal({ cents: votes.value.cents }) },
    commit: {
      agreed: {
        oneCorrect: ({ votes, forward }) => forward.commit(votes.value),
        quorum: ({ votes: { value }, call, reply }) =>
          Effect.map(book(call, "commit", value.cents), reply[getCallName(value)])
      }
    },
    seal: {
      agreed: {
        oneCorrect: ({ votes, forward }) => forward.seal(votes.value),
        quorum: ({ votes: { value }, call, forward, reply }) =>
          Effect.map(book(call, "seal", value.cents), (booked) => [
            isLarge(value.cents) ? [] : forward.commit(value),
            reply[getCallName(value)](booked)
          ])
      }
    }
  })

export const v2 = makeNewVersion(false)
export const v3 = makeNewVersion(true)

/** The unique key includes the phase, so that a call that is booked by both phases has two rows. */
export const stubs = () => {
  const rows: Array<Row> = []
  const layer = Layer.succeed(Ledger, {
    book: Effect.fnUntraced(function* (row) {
      yield* Effect.sleep(yield* Random.nextIntBetween(1, 200))
      if ((yield* Random.next) < 0.1) return yield* new Unavailable()
      if (!rows.some((it) => it.call === row.call && it.phase === row.phase)) rows.push(row)
    })
  })
  return { layer, state: rows }
}

/** Every correct node books each payment once. Only a node that reports a gap may miss any. */
export const booksOnce = (
  run: Pick<Simulation.Run<unknown, ReadonlyArray<Row>>, "stubs" | "stubsWithGaps">
): ReadonlyArray<Verdict> => {
  const { stubs: complete, stubsWithGaps } = run
  const ledgers = new Map([...complete, ...stubsWithGaps])
  return [...ledgers.values()].flat().flatMap(({ call, cents }) =>
    [...ledgers].map(([node, rows]): Verdict => {
      const booked = rows.filter((it) => it.call === call).map((it) => it.cents)
      const reason = `ledger: node ${node} booked [${booked}] in ${call}, expected [${cents}]`
      if (booked.length === 0) return { holds: !complete.has(node), reason, mayHoldLater: true }
      return { holds: booked.length === 1 && booked[0] === cents, reason }
    })
  )
}

const versions = toNodeProtocols({ v1, v2, v3 })

/** An upgrade in the wrong order: nodes and clients use methods that other nodes still lack. */
export const mixedVersions = {
  spec: v3.spec,
  protocols: () => versions,
  guarantees: { totality: "decisions", quorums: true, finalSteps: true },
  calls: {
    submit: [{ cents: 1 }, { cents: 20, memo: "rent" }, { cents: 500 }],
    refund: [{ cents: -3 }]
  },
  allowBlocking: true,
  stubs,
  property: booksOnce
} as const

const submitFee = NewBooking.use(({ submit }) => submit({ cents: 1 })).pipe(
  Effect.mapError(() => new Unavailable())
) as Effect.Effect<unknown, Unavailable>

/** A node's layer has the clients of its own services, although its type cannot say so. */
const withFees = Layer.effect(
  Ledger,
  Effect.map(Ledger, (ledger) => ({
    book: (row) => Effect.tap(ledger.book(row), row.cents === 20 ? submitFee : Effect.void)
  }))
)

const withThresholdAudit = (spec: ProtocolSpec): ProtocolSpec => ({
  ...spec,
  methods: spec.methods.map((it) =>
    it.name === "audit" ? { ...it, signed: true, isThreshold: true } : it
  )
})

/**
 * Adds what the versions lack. Audits are threshold-signed, one refund throws, some Effects are
 * stuck, and booking the rent submits a fee as a nested call, which version 1 cannot make.
 */
export const bookingsWithFees = {
  ...mixedVersions,
  spec: withThresholdAudit(v3.spec),
  protocols: () => versions.slice(1).map((it) => ({ ...it, spec: withThresholdAudit(it.spec) })),
  calls: { ...mixedVersions.calls, refund: [{ cents: -3 }, { cents: BUGGY_REFUND }] },
  expectedThrows: /a bug in the handler/,
  sticksEffects: true,
  stubs: () => {
    const { layer, state } = stubs()
    return { layer: Layer.provideMerge(withFees, layer), state }
  }
} as const
