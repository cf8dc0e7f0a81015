/** Timers on the real clock. */
import { assert, it } from "@effect/vitest"
import { Deferred, Effect, Layer } from "effect"
import { ReliableBroadcast } from "../support/protocols/services.ts"
import { SocketGroup } from "../support/sockets/socketGroup.ts"
import { idle } from "../types/assertions.ts"

it.live("a protocol timer can re-arm itself at intervals shorter than the host's tick", () =>
  Effect.gen(function* () {
    const done = yield* Deferred.make<void>()
    let beats = 0
    const Beating = ReliableBroadcast.protocol(
      {
        onStart: ({ setTimer }) => setTimer("beat", 1),
        timers: {
          beat: ({ setTimer }) => {
            if (++beats < 200) return setTimer("beat", 1)
            Effect.runSync(Deferred.succeed(done, undefined))
            return []
          }
        }
      },
      { broadcast: idle, echo: idle, ready: idle }
    )
    const group = yield* SocketGroup.effect({ network: "memory", size: 3 })
    yield* Layer.build(group.node(1, Beating))
    yield* Deferred.await(done)
    assert.equal(beats, 200)
  })
)

it.live("a timer that expires while its node is busy fires without a Node.js warning", () =>
  Effect.gen(function* () {
    const done = yield* Deferred.make<void>()
    let beats = 0
    const Slow = ReliableBroadcast.protocol(
      {
        onStart: ({ setTimer }) => setTimer("beat", 1),
        timers: {
          beat: ({ setTimer }) => {
            const until = performance.now() + 5
            while (performance.now() < until);
            if (++beats < 5) return setTimer("beat", 1)
            Effect.runSync(Deferred.succeed(done, undefined))
            return []
          }
        }
      },
      { broadcast: idle, echo: idle, ready: idle }
    )
    const warnings: Array<string> = []
    const warned = ({ name }: Error): void => void warnings.push(name)
    process.on("warning", warned)
    const group = yield* SocketGroup.effect({ network: "memory", size: 3 })
    yield* Layer.build(group.node(1, Slow))
    yield* Deferred.await(done)
    process.off("warning", warned)
    assert.deepEqual(warnings, [])
  })
)
