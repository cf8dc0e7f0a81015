/**
 * Compares the validation of view-change messages with a simple model that follows the paper.
 * @source Castro and Liskov, OSDI 1999, sections 4.3 and 4.4
 */

import { create, type DescMessage, type MessageInitShape, toBinary } from "@bufbuild/protobuf"
import { Proof } from "quorate"
import { expect, it } from "vitest"
import {
  NewViewMessageSchema,
  ViewChangeMessageSchema,
  VoteSchema
} from "../../gen/pbft/v1/pbft_pb.ts"
import { CheckpointSchema } from "../../gen/quorate/v1/checkpoint_pb.ts"
import { CertificateSchema } from "../../gen/quorate/v1/proof_pb.ts"
import { Prng } from "../../src/base/prng.ts"
import { makeQuorumSystem } from "../../src/quorum/QuorumSystem.ts"
import { getRules } from "../../src/server/engine/handlers/rules.ts"
import type { AnyHandler } from "../../src/server/engine/types/protocol.ts"
import { getMethodId } from "../../src/wire/messages/message.ts"
import { WINDOW } from "./checkpoints.ts"
import { computeNewView } from "./proofs.ts"
import { initialState, NULL_DIGEST } from "./state.ts"
import { newView } from "./viewChange.ts"

/** The phase of a certificate and the replicas that signed it. */
interface Signed {
  readonly phase: "Prepare" | "Checkpoint" | "ViewChange"
  readonly authors: ReadonlyArray<number>
}
interface Prepared extends Signed {
  readonly slot: number
  readonly view: number
}
/** The proofs in the VIEW-CHANGE message that a replica sends to move to `view`. */
interface ViewChangeProofs {
  readonly view: number
  readonly stable: (Signed & { readonly slot: number }) | undefined
  readonly prepared: ReadonlyArray<Prepared>
}
/** The contents of a NEW-VIEW message. */
interface NewViewModel extends Signed {
  readonly members: number
  readonly view: number
  readonly signedView: number
  readonly shown: ReadonlyArray<ViewChangeProofs>
}

/** The digest depends only on the slot and view, because at most one batch can prepare for them. */
const makeDigest = ({ slot, view }: Prepared) => new Uint8Array(32).fill(1 + 16 * view + slot)

/** A quorum is 2f + 1 of 3f + 1 replicas. In general, any two quorums must share f + 1 replicas. */
const isQuorum = ({ authors }: Signed, members: number): boolean => {
  const f = Math.floor((members - 1) / 3)
  return 2 * new Set(authors).size - members >= f + 1
}

const isProven = ({ view, stable, prepared }: ViewChangeProofs, members: number): boolean => {
  if (stable && !(stable.phase === "Checkpoint" && isQuorum(stable, members))) return false
  const low = stable?.slot ?? 0
  for (const [i, one] of prepared.entries()) {
    if (one.phase !== "Prepare" || !isQuorum(one, members) || one.view >= view) return false
    if (one.slot <= low || one.slot > low + WINDOW) return false
    if (i > 0 && one.slot <= prepared[i - 1]!.slot) return false
  }
  return true
}

const computeExpectedView = (model: NewViewModel) => {
  const { members, view, shown } = model
  if (model.phase !== "ViewChange" || model.signedView !== view) return undefined
  if (!isQuorum(model, members)) return undefined
  if (shown.some((one) => one.view !== view || !isProven(one, members))) return undefined
  let low = 0
  for (const { stable } of shown) if (stable && stable.slot > low) low = stable.slot
  const prepared = shown.flatMap((one) => one.prepared)
  const digests: Array<Uint8Array> = []
  for (let slot = low + 1; prepared.some((one) => one.slot >= slot); slot++) {
    const here = prepared.filter((one) => one.slot === slot)
    const last = here.find((one) => here.every((other) => other.view <= one.view))
    digests.push(last === undefined ? NULL_DIGEST : makeDigest(last))
  }
  return { view, stableSlot: low, digests }
}

const encoded = <Desc extends DescMessage>(schema: Desc, init: MessageInitShape<Desc>) =>
  toBinary(schema, create(schema, init))

/** A dummy signature suffices, because nodes verify signatures before any handler runs. */
const signature = new Uint8Array(64)

const certificate = (
  { phase, authors }: Signed,
  place: { readonly index: number; readonly round: number },
  body: Uint8Array
) =>
  create(CertificateSchema, {
    method: getMethodId(`pbft.v1.Pbft/${phase}`),
    body,
    round: place.round,
    index: place.index,
    votes: authors.map((author) => ({ author, signature }))
  })

const makeViewChange = ({ view, stable, prepared }: ViewChangeProofs) =>
  encoded(ViewChangeMessageSchema, {
    view,
    ...(stable && {
      stable: certificate(
        stable,
        { index: 1, round: stable.slot },
        encoded(CheckpointSchema, { index: stable.slot })
      )
    }),
    prepared: prepared.map((one) => {
      const { slot, view: round } = one
      const vote = { slot, view: round, digest: makeDigest(one) }
      return certificate(one, { index: slot, round }, encoded(VoteSchema, vote))
    })
  })

const makeNewView = (model: NewViewModel) => {
  const { view, signedView, shown } = model
  const viewChanges = certificate(model, { index: 1, round: signedView }, new Uint8Array())
  for (const [at, vote] of viewChanges.votes.entries()) vote.body = makeViewChange(shown[at]!)
  return create(NewViewMessageSchema, { view, viewChanges })
}

const VIEW = 4

/** Generates a NEW-VIEW message in which each part is invalid with a small probability. */
const generateNewView = (random: Prng): NewViewModel => {
  const members = random.pick([4, 5, 6, 7])
  const all = Array.from({ length: members }, (_, at) => at + 1)
  const { sizeMin: needed } = makeQuorumSystem(all, "byzantine").quorum
  const isCorrupted = () => random.chance(15)
  const signed = <Phase extends Signed["phase"]>(phase: Phase) => {
    const least = isCorrupted() ? needed - 1 : needed
    const authors = random.shuffled(all).slice(0, least + random.below(members - least + 1))
    const twice = isCorrupted() ? [authors[0]!] : []
    const other = random.pick(["Prepare", "Checkpoint", "ViewChange"] as const)
    return {
      phase: isCorrupted() ? other : phase,
      authors: [...authors.slice(twice.length), ...twice]
    }
  }
  const viewChanges = signed("ViewChange")
  return {
    ...viewChanges,
    members,
    view: VIEW,
    signedView: isCorrupted() ? VIEW - 1 : VIEW,
    shown: viewChanges.authors.map(() => {
      const stable = random.pick([undefined, 2, 4])
      const low = isCorrupted() ? 0 : (stable ?? 0)
      const slots = [1, 2, 3, 4].filter(() => random.chance(300)).map((slot) => low + slot)
      return {
        view: isCorrupted() ? VIEW + 1 : VIEW,
        stable: stable === undefined ? stable : { ...signed("Checkpoint"), slot: stable },
        prepared: (isCorrupted() ? slots.toReversed() : slots).map((slot) => ({
          ...signed("Prepare"),
          slot: isCorrupted() ? slot + WINDOW - 2 : slot,
          view: random.below(isCorrupted() ? VIEW + 1 : VIEW)
        }))
      }
    })
  }
}

it("4.4: computeNewView accepts, rejects and computes new views as the paper specifies", () => {
  const random = new Prng(1)
  let proven = 0
  for (let i = 0; i < 500; i++) {
    const model = generateNewView(random)
    const members = Array.from({ length: model.members }, (_, at) => at + 1)
    const wanted = computeExpectedView(model)
    const begun = computeNewView(
      makeQuorumSystem(members, "byzantine"),
      Proof.assumeVerified(makeNewView(model))
    )
    expect(begun?.view, `${i}`).toEqual(wanted)
    if (wanted !== undefined) proven++
  }
  // About half of the messages are valid, so the comparison covers both outcomes.
  expect(proven).toBeGreaterThan(150)
  expect(proven).toBeLessThan(350)
})

it("4.4: a replica adopts the new view's checkpoint", () => {
  const all = [1, 2, 3, 4]
  const stable = { phase: "Checkpoint", authors: [1, 2, 3], slot: 4 } as const
  const shown = all.slice(1).map(() => ({ view: 1, stable, prepared: [] }))
  const begins = { phase: "ViewChange", authors: [2, 3, 4], members: 4, view: 1, shown } as const
  const message = makeNewView({ ...begins, signedView: 1 })
  const [rule] = getRules(newView as AnyHandler)
  const steps = rule!.run({
    message,
    state: initialState(),
    system: makeQuorumSystem(all, "byzantine"),
    persist: { viewInstalled: () => "view installed" },
    adoptCheckpoint: ({ round }: Proof.Certificate) => `checkpoint ${round} adopted`
  })
  expect(steps).toEqual(["checkpoint 4 adopted", "view installed"])
})
