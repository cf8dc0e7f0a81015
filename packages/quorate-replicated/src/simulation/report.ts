/** Writes the report of a failed run. The caller appends the code that reproduces the run. */

import type { Operation } from "quorate/testing"
import { formatCount, formatFaults } from "../internal/simulator.ts"
import { PROBE, READ } from "./clients.ts"
import { formatValue } from "./observer.ts"
import type { ServiceRun } from "./simulateService.ts"

const CALLS_SHOWN = 10

export const formatReport = ({ failure, schedule, history }: ServiceRun): string => {
  const calls = history.filter(({ name }) => name !== PROBE && name !== READ)
  const shown = calls.slice(-CALLS_SHOWN)
  return [
    failure,
    ...formatFaults("Injected faults", schedule),
    `Last ${shown.length} of ${formatCount(calls.length, "call")}, in invocation order:`,
    ...shown.map((call) => `  ${formatCall(call)}`)
  ].join("\n")
}

const formatCall = ({ name, input, outcome }: Operation): string =>
  outcome.kind === "ok"
    ? `${name}(${formatValue(input)}) → ${formatValue(outcome.output)}`
    : `${name}(${formatValue(input)}): ${outcome.error}`
