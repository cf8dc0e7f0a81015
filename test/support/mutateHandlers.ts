import type { Protocol } from "quorate"
import { wrapHandlers } from "../../src/server/handlers/wrapHandlers.ts"
import type { ProtocolSpec } from "../../src/server/types/protocol.ts"

/**
 * Plants a bug in the handlers, hooks and timers of these names.
 * @param change runs the right one, with whatever context it wants, or does something else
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

/** The handlers of these methods see another context. */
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
