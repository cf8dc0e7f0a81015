/** Handlers that make nested calls to their own group, including their own node. */
import { Effect } from "effect"
import * as Quorum from "../../../src/quorum/Policy.ts"
import { LONG_TIMEOUT } from "../eventually.ts"
import { Kv, unusedHandlers } from "./services.ts"

/**
 * `plain` collects the IDs of all nodes through two levels of nested calls. It replies with those
 * IDs and with the number of nodes whose latency it has measured.
 */
export const Nested = Kv.protocol({
  ...unusedHandlers,
  read: ({ self, reply }) =>
    Effect.gen(function* () {
      const kv = yield* Kv
      const { labels } = yield* kv.info(self, {}, LONG_TIMEOUT)
      return reply({ labels })
    }).pipe(Effect.orDie),
  plain: ({ reply }) =>
    Effect.gen(function* () {
      const replies = yield* Kv.use((kv) =>
        kv.read({ key: "" }, { ...LONG_TIMEOUT, policy: Quorum.all() })
      )
      const measured = (yield* Kv.nodes).filter(({ latencyMs }) => latencyMs !== undefined)
      const seen = replies.map((it) => it.message.labels["id"]).join()
      return reply({ labels: { seen, measured: `${measured.length}` } })
    }).pipe(Effect.orDie),
  info: ({ self, reply }) => reply({ labels: { id: `${self}` } })
})
