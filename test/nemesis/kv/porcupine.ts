/** Cross-checks a history with Porcupine, Anish Athalye's linearizability checker. */
import { spawnSync } from "node:child_process"
import { fileURLToPath } from "node:url"
import type { Operation } from "quorate/testing"

const PROGRAM = fileURLToPath(new URL("../../linearizability/porcupine", import.meta.url))

/** Serializes each key's history as one line of JSON, replacing timestamps with integer ranks. */
export const toJsonLines = (operations: ReadonlyArray<Operation>): ReadonlyArray<string> => {
  const times = operations.flatMap(({ beganMs, endedMs }) => [beganMs, endedMs])
  const ranks = new Map(times.sort((a, b) => a - b).map((time, rank) => [time, rank]))
  const keys = Map.groupBy(operations, ({ input }) => (input as { key: string }).key)
  return [...keys.values()].map((keyHistory) =>
    JSON.stringify({
      object: "map",
      operations: keyHistory.map((operation) => ({
        ...operation,
        beganMs: ranks.get(operation.beganMs),
        endedMs: ranks.get(operation.endedMs)
      }))
    })
  )
}

/** Returns true if Porcupine finds the history linearizable. */
export const checkWithPorcupine = (operations: ReadonlyArray<Operation>): boolean => {
  const input = toJsonLines(operations).join("\n")
  const options = { cwd: PROGRAM, input, encoding: "utf8", maxBuffer: 2 ** 30 } as const
  const { status, stdout, stderr, error } = spawnSync("go", ["run", "."], options)
  if (status !== 0)
    throw new Error(`failed to run Porcupine, which requires Go: ${error?.message ?? stderr}`)
  return !stdout.includes("0")
}
