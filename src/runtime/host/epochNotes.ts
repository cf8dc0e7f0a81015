/** Tells an operator what a node's membership changes have left unfinished. */
import type { OldEpochInfo } from "../../server/membership/oldEpoch.ts"
import { type Labels, type Metric, makeGauge } from "../../telemetry/metrics.ts"
import type { EpochInfo } from "./Reconfigurator.ts"

export const describeOldEpoch = ({ number, waitingFor, pendingEffects }: OldEpochInfo): string => {
  const effects = `${pendingEffects} pending Effect${pendingEffects === 1 ? "" : "s"}`
  const causes = { handover: "a later epoch to start", calls: "its calls in flight", effects }
  const further = waitingFor !== "effects" && pendingEffects > 0 ? `, and for ${effects}` : ""
  return `epoch ${number} is waiting for ${causes[waitingFor]}${further}`
}

export const describeEndorsed = ({ epoch, nodes }: EpochInfo["group"]): string =>
  `the change to epoch ${epoch} (nodes ${nodes.map(({ id }) => id).join(", ")}) ` +
  "is endorsed but undecided"

/** Returns the sentences that `quorate status` prints. */
export const listNotes = (info: EpochInfo | undefined): Array<string> => [
  ...(info?.oldEpochs.map(describeOldEpoch) ?? []),
  ...(info?.endorsed === undefined ? [] : [describeEndorsed(info.endorsed)])
]

export const makeOldEpochsMetric = (all: ReadonlyArray<OldEpochInfo>, labels: Labels): Metric =>
  makeGauge(
    "quorate_node_old_epoch",
    "Always 1, for each old epoch whose log the node keeps, labeled with what it waits for.",
    all.map(({ number, waitingFor }) => ({
      labels: { ...labels, epoch: `${number}`, waiting_for: waitingFor },
      value: 1
    }))
  )
