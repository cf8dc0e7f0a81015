/** Runs the PBFT ledger on four nodes in this process. One of the nodes forges its replies. */
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { create, fromBinary, toBinary } from "@bufbuild/protobuf"
import { Effect, Layer } from "effect"
import type { GroupConfig } from "quorate"
import { OutcomeSchema, ResultSchema } from "quorate/gen/quorate/v1/application_pb.js"
import { pbft } from "quorate/pbft"
import { NodeGroup } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { Attack } from "quorate/testing"
// biome-ignore lint/style/noRestrictedImports: this example is a page for the PBFT app's ledger
import { ledger } from "../../apps/pbft/ledger.ts"
// biome-ignore lint/style/noRestrictedImports: this example is a page for the PBFT app's ledger
import { BalanceSchema } from "../../gen/pbft/v1/applications_pb.ts"

export const BYZANTINE_NODE = 3

/**
 * Reports 1,000 more tokens than the ledger holds, and turns an error into a success. Replies of
 * other types pass unchanged.
 */
const inflate = (body: Uint8Array): Uint8Array => {
  try {
    const reply = fromBinary(ResultSchema, body)
    const balance = fromBinary(BalanceSchema, fromBinary(OutcomeSchema, reply.content).response)
    const response = toBinary(BalanceSchema, { ...balance, tokens: balance.tokens + 1_000 })
    const content = toBinary(OutcomeSchema, create(OutcomeSchema, { response }))
    return toBinary(ResultSchema, { ...reply, content })
  } catch {
    return body
  }
}

/** Starts one node per address, and returns the group. Closing the scope deletes all data. */
export const startNodes = Effect.fnUntraced(function* (addresses: ReadonlyArray<string>) {
  const folder = yield* Effect.acquireRelease(
    Effect.sync(() => mkdtempSync(join(tmpdir(), "quorate-browser-"))),
    (path) => Effect.sync(() => rmSync(path, { recursive: true }))
  )
  const dataDir = (id: number): string => join(folder, `data-${id}`)
  const nodes = addresses.map((address, i) => {
    return { id: i + 1, address, key: NodeGroup.createDataDir(dataDir(i + 1)) }
  })
  const group: GroupConfig = {
    group: "ledger",
    faults: "byzantine",
    durable: true,
    clients: "any",
    nodes
  }
  const startNode = ({ id }: { readonly id: number }) => {
    const member = NodeGroup.layerMember(group, id, {
      dataDir: dataDir(id),
      // The bridge runs on this machine, and reports the address of each page.
      trustedProxies: ["127.0.0.1"]
    })
    const attacker = Layer.provideMerge(Attack.layer({ toClient: inflate }), member)
    const node = Replica.layer(pbft(ledger))
    return Layer.build(Layer.provide(node, id === BYZANTINE_NODE ? attacker : member))
  }
  yield* Effect.forEach(nodes, startNode, { concurrency: "unbounded" })
  return group
})
