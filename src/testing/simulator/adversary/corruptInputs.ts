/**
 * Makes a Byzantine node run its correct code on inputs of the adversary's choice: the requests of
 * clients, and the inputs that it gives to subprotocols. The node computes valid hashes, erasure
 * codes and signatures for these values, which no mutation of its finished messages could do.
 */
import type { NodeId } from "../../../base/NodeId.ts"
import { wrapHandlers } from "../../../server/engine/handlers/wrapHandlers.ts"
import type { Directive } from "../../../server/engine/types/directive.ts"
import type { MethodSpec, ProtocolSpec } from "../../../server/engine/types/protocol.ts"
import type { FaultLog } from "./faultLog.ts"
import { invent } from "./messageMutator.ts"
import type { Strategies } from "./strategies.ts"

/** Returns a function that wraps the protocol of a Byzantine node. */
export const planCorruptInputs = (
  { methods }: ProtocolSpec,
  strategies: Strategies,
  log: FaultLog
) => {
  const random = strategies.random.fork()
  const isActive = random.chance(400) && strategies.allows("corrupt")
  const inputs = methods.filter(({ call, nested }) => call === "multiparty" || nested?.isLocal)
  const planned = log.plan(
    inputs
      .filter(() => isActive && random.chance(600))
      .map(({ name }) => ({ name, perMille: random.pick([300, 1000]), random: random.fork() }))
  )
  const corrupt = (node: NodeId, method: MethodSpec | undefined, input: object): object => {
    const fault = planned.find(({ name }) => name === method?.name)
    if (method === undefined || !fault?.random.chance(fault.perMille)) return input
    const copy = method.input.decode(method.input.encode(input))
    const change = invent(copy, fault.random)
    if (change === undefined) return input
    log.add(fault.position, "corrupt", `node ${node} ran ${method.name} with ${change}`)
    return copy
  }
  return (spec: ProtocolSpec, node: NodeId): ProtocolSpec => {
    const corruptStep = (step: Directive | Array<Directive>): unknown => {
      if (Array.isArray(step)) return step.map(corruptStep)
      if (step?.kind !== "forward") return step
      const method = spec.methods.find(({ name }) => name === step.method)
      return { ...step, message: corrupt(node, method, step.message) }
    }
    if (planned.length === 0) return spec
    return wrapHandlers(spec, (run, info) => (context) => {
      const isCall = info.kind === "method" && info.method.call === "multiparty"
      const message = isCall ? corrupt(node, info.method, context.message) : undefined
      const get = (target: object, key: string | symbol) =>
        key === "message" ? message : Reflect.get(target, key)
      return corruptStep(run(isCall ? new Proxy(context, { get }) : context) as Directive)
    })
  }
}
