import { assert, it } from "@effect/vitest"
import { Effect, Logger } from "effect"
import { TestClock } from "effect/testing"
import { POLL_MS, watchGroup } from "../../../src/platform-node/files/watchGroup.ts"
import { GroupConfigError } from "../../group/errors.ts"
import { type ParsedGroup, parseGroup } from "../../group/Group.ts"

const nodes = (port: number, size = 3) =>
  Array.from({ length: size }, (_, i) => ({ id: i + 1, address: `127.0.0.1:${port + i}` }))
const file = (change: object = {}): ParsedGroup | GroupConfigError =>
  parseGroup({ group: "a", faults: "crash", durable: true, nodes: nodes(1), ...change }, "a.json")

it.effect("watchGroup applies valid changes and warns once about each invalid version", () =>
  Effect.gen(function* () {
    let now = file()
    const seen: Array<string> = []
    const read = Effect.suspend(() =>
      now instanceof GroupConfigError ? Effect.fail(now) : Effect.succeed(now)
    )
    const changed = ({ epoch, addresses }: ParsedGroup) =>
      void seen.push(`${epoch}: ${[...addresses.values()].join()}`)
    const logger = Logger.make(({ message }) => void seen.push(String(message)))
    yield* Effect.forkChild(
      watchGroup("client", now as ParsedGroup, "a.json", read, changed).pipe(
        Effect.provide(Logger.layer([logger]))
      ),
      { startImmediately: true }
    )
    const versions = [
      {},
      { security: "plaintext", nodes: nodes(11) },
      { nodes: "none" },
      { epoch: 2, nodes: nodes(11, 4) },
      { epoch: 1 },
      { group: "b", epoch: 3 }
    ]
    for (const version of versions) {
      now = file(version)
      yield* TestClock.adjust(3 * POLL_MS.client)
    }
    assert.deepEqual(seen, [
      "1: 127.0.0.1:11,127.0.0.1:12,127.0.0.1:13",
      'a.json: "nodes": invalid value "none"; ' +
        'expected [{ "id": 1, "address": "127.0.0.1:7001" }, …]',
      "2: 127.0.0.1:11,127.0.0.1:12,127.0.0.1:13,127.0.0.1:14",
      "1: 127.0.0.1:1,127.0.0.1:2,127.0.0.1:3",
      'a.json: the group name changed from "a" to "b"; restore the previous file, ' +
        "or restart the program"
    ])
  })
)
