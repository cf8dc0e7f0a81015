import type { NodeId } from "../../../src/base/NodeId.ts"
import type { SteppedGroup } from "./steppedGroup.ts"

/** Completes a node's latest download, if one of `sources` holds the checkpoint's snapshot. */
export const transfer = (group: SteppedGroup, node: NodeId, sources: ReadonlyArray<NodeId>) => {
  const last = group.outputs.findLast(
    ({ from, output }) => from === node && output.kind === "fetch"
  )
  if (last?.output.kind !== "fetch") return
  const { protocol, digest } = last.output
  const [snapshot] = sources.flatMap((id) => group.engines.get(id)!.findCheckpoint(digest) ?? [])
  group.input(node, { kind: "fetched", protocol, digest, result: snapshot?.bytes ?? "not offered" })
}
