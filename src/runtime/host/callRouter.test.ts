/** Tests how a host that runs several nodes routes a call that arrives without a link. */
import type { DescService } from "@bufbuild/protobuf"
import { assert, describe, it } from "vitest"
import { Kv, ReliableBroadcast } from "../../../test/support/protocols/services.ts"
import type { UnaryCall } from "../transport/Transport.ts"
import { CallRouter, type ReplicaServices } from "./callRouter.ts"
import type { Host } from "./host.ts"

const METHOD = "rb.v1.ReliableBroadcast/Broadcast"
const CALL: UnaryCall = { method: METHOD, body: new Uint8Array(0), deadlineMs: 1 }

const nodesAt = (...nodes: ReadonlyArray<readonly [name: string, epoch: number]>) => {
  const router = new CallRouter({} as Host)
  const taken: Array<string> = []
  for (const [name, epoch] of nodes) {
    const node: Partial<ReplicaServices> = {
      group: { name, epoch },
      services: [ReliableBroadcast.descriptor],
      unary: () => {
        taken.push(`${name} ${epoch}`)
        return () => {}
      }
    }
    router.add(node as ReplicaServices)
  }
  const refused: Array<string> = []
  const make = () => router.unary(CALL, ({ detail }) => refused.push(detail!))
  return { make, taken, refused }
}

describe("CallRouter with several epochs of a group", () => {
  it("routes a standard client's call to the newest epoch", () => {
    const { make, taken } = nodesAt(["rb", 2], ["rb", 3], ["rb", 1])
    make()
    assert.deepEqual(taken, ["rb 3"])
  })

  it("rejects a call as ambiguous if two groups serve its service", () => {
    const { make, taken, refused } = nodesAt(["rb", 1], ["rb", 2], ["other", 1])
    make()
    assert.deepEqual(taken, [])
    assert.match(
      refused[0]!,
      /groups "rb" and "other" both serve it; use a Quorate client to select/
    )
  })
})

describe("CallRouter.isReady", () => {
  /** Returns the readiness of the whole host, the broadcast service and the key-value service. */
  const ready = (...nodes: ReadonlyArray<readonly [string, number, DescService, boolean]>) => {
    const router = new CallRouter({} as Host)
    for (const [name, epoch, service, isReady] of nodes) {
      const group = { name, epoch }
      const node = { group, services: [service], isReady: () => isReady }
      router.add(node as Partial<ReplicaServices> as ReplicaServices)
    }
    return ["", RB.typeName, KV.typeName].map((service) => router.isReady(service))
  }
  const [RB, KV] = [ReliableBroadcast.descriptor, Kv.descriptor]

  it("reports each service separately, and the host as ready only when all groups are", () => {
    assert.deepEqual(ready(["rb", 1, RB, true], ["kv", 1, KV, true]), [true, true, true])
    assert.deepEqual(ready(["rb", 1, RB, true], ["kv", 1, KV, false]), [false, true, false])
    assert.deepEqual(ready(["rb", 1, RB, true]), [true, true, undefined])
    assert.deepEqual(ready(), [false, undefined, undefined])
  })

  it("reports the readiness of the epoch that accepts calls", () => {
    const epochs = [["rb", 1, RB, false] as const, ["rb", 2, RB, true] as const]
    assert.deepEqual(ready(...epochs), [true, true, undefined])
  })
})
