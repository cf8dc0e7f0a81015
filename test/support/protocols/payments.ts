/**
 * The approval tutorial's protocol in the three releases of a rolling upgrade, which adds the phase
 * `Confirm` and the field `memo`. Tests generate the service from a version of its .proto file.
 */
import { Effect } from "effect"
import type { Protocol } from "quorate"

/** The versions of the .proto file. The last two differ only in whether `Confirm` is signed. */
export const VERSIONS = ["old", "unsigned", "signed"] as const
export type Version = (typeof VERSIONS)[number]

/** Whether a release lacks `Confirm`, only responds to it, or sends it in place of `Commit`. */
export type Release = "lacks" | "defines" | "uses"

export interface Payment {
  readonly payee: string
  readonly cents: number
  readonly memo?: string
}

/** A generated service. It is untyped, because its code does not exist until a test runs. */
export type PaymentService = any

export const getProto = (version: Version): string => {
  const confirm = `rpc Confirm(Payment) returns (google.protobuf.Empty) {
    option (quorate.v1.call) = PHASE;
    option (quorate.v1.forwards) = "Confirm";
    option (quorate.v1.signed) = ${version === "signed"};
  }`
  const ifNew = (text: string) => (version === "old" ? "" : text)
  return `syntax = "proto3";
package payments.v1;
import "google/protobuf/empty.proto";
import "quorate/v1/options.proto";
service Payments {
  rpc Submit(Payment) returns (google.protobuf.Empty) {
    option (quorate.v1.call) = MULTIPARTY;
    option (quorate.v1.forwards) = "Vote";
  }
  rpc Vote(Payment) returns (google.protobuf.Empty) {
    option (quorate.v1.call) = PHASE;
    option (quorate.v1.forwards) = "Commit";
    ${ifNew('option (quorate.v1.forwards) = "Confirm";')}
  }
  ${ifNew(confirm)}
  rpc Commit(Payment) returns (google.protobuf.Empty) {
    option (quorate.v1.call) = PHASE;
    option (quorate.v1.forwards) = "Commit";
  }
}
message Payment {
  string payee = 1;
  uint32 cents = 2;
  ${ifNew("string memo = 3;")}
}`
}

export const makePayments = (
  service: PaymentService,
  release: Release,
  book: (key: string, payment: Payment) => Effect.Effect<unknown>
): Protocol<any, never> => {
  const forwardTo =
    (phase: string) =>
    ({ votes, forward }: any) =>
      forward[phase](votes.value)
  const quorum = ({ votes, call, reply }: any) => Effect.as(book(call.key, votes.value), reply({}))
  const isUsed = release === "uses"
  return service.protocol({
    submit: ({ message, forward }: any) => forward.vote(message),
    vote: { agreed: forwardTo(isUsed ? "confirm" : "commit") },
    // The last release never sends `Commit`, so a node that is rolled back misses every decision.
    commit: { agreed: isUsed ? { quorum } : { oneCorrect: forwardTo("commit"), quorum } },
    ...(release !== "lacks" && {
      confirm: { agreed: { oneCorrect: forwardTo("confirm"), quorum } }
    })
  })
}
