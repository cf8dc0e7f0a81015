/** The final check of the scenarios that run the key-value store. */
import { writeFileSync } from "node:fs"
import { findMapAnomaly } from "../core/keys.ts"
import { file, flag, type ValuesOf } from "../core/options.ts"
import type { Run } from "../core/run.ts"
import { checkWithPorcupine, toJsonLines } from "./porcupine.ts"

export const HISTORY_OPTIONS = {
  history: file("Write the history as JSON lines"),
  porcupine: flag("Also check the history with Porcupine, which requires Go")
}

/** Records in the report whether the clients' history is linearizable. */
export const checkHistory = (
  { clients, report }: Run,
  options: ValuesOf<typeof HISTORY_OPTIONS>
): void => {
  const { operations } = clients.history
  if (options.history) writeFileSync(options.history, toJsonLines(operations).join("\n"))
  report.check("linearizability", [findMapAnomaly(operations)])
  if (options.porcupine)
    report.check("Porcupine", checkWithPorcupine(operations) ? [] : ["not linearizable"])
}
