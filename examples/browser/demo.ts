/** Starts the page's server on port `PORT` (default: 8100), and four nodes on the next ports. */
import { Console, Effect } from "effect"
import { NodeGroup, runMain } from "quorate/platform-node"
import { BYZANTINE_NODE, startNodes } from "./nodes.ts"
import { serveSite } from "./site.ts"

const port = Number(process.env["PORT"] ?? 8100)

Effect.gen(function* () {
  const group = yield* startNodes([1, 2, 3, 4].map((id) => `127.0.0.1:${port + id}`))
  yield* serveSite(group, port).pipe(
    Effect.tap((url) => Console.log(`Node ${BYZANTINE_NODE} is Byzantine. Open ${url}`)),
    Effect.andThen(Effect.never),
    Effect.scoped,
    Effect.provide(NodeGroup.layer(group))
  )
}).pipe(Effect.scoped, runMain)
