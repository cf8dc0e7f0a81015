import { getRules, type Rule } from "../../../src/server/engine/handlers/rules.ts"
import type { ProtocolSpec } from "../../../src/server/engine/types/protocol.ts"

/** Injects a bug by triggering these phases' unchanged handlers on a different quorum. */
export const withQuorum = (
  spec: ProtocolSpec,
  phases: ReadonlyArray<string>,
  quorum: string
): ProtocolSpec => {
  const methods = spec.methods.map((method) => {
    const { name, handler } = method
    if (typeof handler === "function" || !phases.includes(name)) return method
    const { each, agreed, heard, ...same } = handler
    const runs = (trigger: Rule["trigger"]) =>
      getRules(handler).flatMap((rule) => (rule.trigger === trigger ? [rule.run] : []))
    const votes = { agreed: { [quorum]: runs("agreed") }, heard: { [quorum]: runs("heard") } }
    return { ...method, handler: { ...same, each: runs("each"), ...votes } }
  })
  return { ...spec, methods }
}
