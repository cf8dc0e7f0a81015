import type { Protocol } from "quorate"
import { wrapHandlers } from "../../../src/server/engine/handlers/wrapHandlers.ts"
import type { ProtocolSpec } from "../../../src/server/engine/types/protocol.ts"

/**
 * Injects a bug into the named handlers, hooks and timers.
 * @param change Replaces each handler. It may call `run`, the original, with any context.
 */
export const mutateHandlers = (
  spec: ProtocolSpec,
  names: ReadonlyArray<string>,
  change: (context: any, run: (context: any) => unknown) => unknown
): ProtocolSpec =>
  wrapHandlers(spec, (run, of) =>
    names.includes(of.kind === "method" ? of.method.name : of.name)
      ? (context) => change(context, run)
      : run
  )

/** Overrides fields of the context that the named methods' handlers receive. */
export const mutateContext = <P extends Protocol<any, never>>(
  protocol: P,
  methods: ReadonlyArray<string>,
  change: (context: any) => object
): P => ({
  ...protocol,
  spec: mutateHandlers(protocol.spec, methods, (context, run) =>
    run({ ...context, ...change(context) })
  )
})
