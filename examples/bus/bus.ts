/** The client of an event bus on which all subscribers receive events in the same total order. */
import type { MessageInitShape } from "@bufbuild/protobuf"
import { Data, Effect, Option, Schedule, Stream } from "effect"
import type { CallError } from "quorate"
import { makePaxosClient } from "quorate/paxos"
import type { RequestSchema, Response } from "./gen/bus/v1/bus_pb.ts"
import { bus } from "./node.ts"

/** The subscriber has fallen too far behind, or its position comes from a different bus. */
export class EventsDeletedError extends Data.TaggedError("EventsDeletedError")<{
  readonly after: bigint
}> {
  override get message(): string {
    return `cannot resume after event ${this.after}: subscribe again without a position`
  }
}

/** Identifies an event. Every event that a subscriber receives is a valid position. */
export interface Position {
  readonly number: bigint
  readonly clusterId: string
}
const START: Position = { number: 0n, clusterId: "" }

/** The long-poll timeout, after which the subscriber sends a new request. */
const WAIT = { timeout: 60_000 }

type Call<R> = (
  request: MessageInitShape<typeof RequestSchema>,
  options?: typeof WAIT
) => Effect.Effect<Response, CallError, R>

/** Builds a bus client on a Paxos client, or on `makePbftClient(bus)` for Byzantine faults. */
export const makeBusClient = <R>({
  submit,
  read
}: {
  readonly submit: Call<R>
  readonly read: Call<R>
}) => ({
  /** Publishes an event, and returns its number once a quorum has persisted it. */
  publish: (topic: string, payload: Uint8Array) =>
    Effect.map(submit({ topic, payload }), ({ last }) => last),
  /**
   * Streams a topic's events after a position, and continues across node and connection failures.
   * To resume after a restart, pass the last event that you processed.
   */
  subscribe: (topic: string, after = START) =>
    Stream.paginate(after, (seen) =>
      read({ topic, after: seen.number, clusterId: seen.clusterId }, WAIT).pipe(
        Effect.retry(Schedule.spaced("100 millis")),
        Effect.flatMap(({ events, last, clusterId, deleted }) =>
          deleted
            ? new EventsDeletedError({ after: seen.number })
            : Effect.succeed([
                events.map((event) => ({ ...event, clusterId })),
                Option.some({ number: last, clusterId })
              ] as const)
        )
      )
    )
})

const { submit, readFirst } = makePaxosClient(bus)
export const { publish, subscribe } = makeBusClient({ submit, read: readFirst })
