/**
 * The Effect service that holds a client's links to the nodes of a group. The clients of all
 * services in that group share these links.
 */
import * as Context from "effect/Context"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import { Group } from "../../group/Group.ts"
import { currentObservers } from "../telemetry/attachObservers.ts"
import { flushClosedLinks, Transport } from "../transport/Transport.ts"
import { GroupClient } from "./groupClient.ts"

export class ClientLinks extends Context.Service<ClientLinks, GroupClient>()(
  "quorate/ClientLinks"
) {
  /**
   * Connects to every node in the group, and keeps redialing unreachable nodes. A client may
   * therefore start before the nodes do.
   */
  static readonly layer: Layer.Layer<ClientLinks, never, Group | Transport> = Layer.effect(
    ClientLinks,
    Effect.gen(function* () {
      const group = yield* Group
      const transport = yield* Transport
      const telemetry = yield* currentObservers
      const client = yield* Effect.acquireRelease(
        Effect.sync(() => new GroupClient({ group, transport, observers: telemetry })),
        (it) =>
          Effect.andThen(
            Effect.sync(() => it.close()),
            flushClosedLinks
          )
      )
      if (group.watch !== undefined) {
        yield* Effect.forkScoped(group.watch((changed) => client.follow(changed)))
      }
      return client
    })
  )
}
