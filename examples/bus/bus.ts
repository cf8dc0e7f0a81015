/** The client of an event bus on which all subscribers receive events in the same total order. */
import { Data, Effect, Option, Schedule, Stream } from "effect"
import { StateMachine } from "quorate"
import { Paxos } from "quorate/paxos"
import { Bus } from "./gen/bus/v1/bus_pb.ts"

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
const WAIT = { stale: true, timeout: 60_000 }

/** Builds a bus client on `Paxos`, or on `Pbft` for Byzantine faults. */
export const makeBusClient = <R>(protocol: StateMachine.Consensus<R>) => {
  const { publish, poll } = StateMachine.client(Bus, protocol)
  return {
    /** Publishes an event, and returns its number once a quorum has persisted it. */
    publish: (topic: string, payload: Uint8Array) =>
      Effect.map(publish({ topic, payload }), ({ number }) => number),
    /**
     * Streams a topic's events after a position, and continues across node and connection failures.
     * To resume after a restart, pass the last event that you processed.
     */
    subscribe: (topic: string, after = START) =>
      Stream.paginate(after, (seen) =>
        poll({ topic, after: seen.number, clusterId: seen.clusterId }, WAIT).pipe(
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
  }
}

export const { publish, subscribe } = makeBusClient(Paxos)
