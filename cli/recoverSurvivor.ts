/**
 * Builds a new data directory from one surviving member's WAL. The recovered state starts a new
 * epoch, numbered far above every known one so that members and clients of the old group learn on
 * contact that their epoch has ended.
 *
 * Invariant: the survivor's WAL is never modified, so recovery can be attempted again.
 *
 * See docs/decisions/0038-recovery.md.
 */

import { basename, dirname, join, resolve } from "node:path"
import { toHex } from "../src/base/bytes.ts"
import { formatCause, StorageError } from "../src/group/errors.ts"
import type { GroupConfig } from "../src/group/Group.ts"
import { type GroupPlan, toGroupConfig } from "../src/group/groupPlan.ts"
import { isQuarantine } from "../src/platform-node/cluster/identity.ts"
import { EpochStore, QUARANTINED_EPOCHS_DIR } from "../src/runtime/host/epochStore.ts"
import { randomBytes } from "../src/runtime/transport/clocks.ts"
import { formatCall } from "../src/server/engine/types/output.ts"
import type { EffectStartedEntry } from "../src/server/engine/types/walRecord.ts"
import {
  type AppliedIndex,
  buildRecoveryWal,
  findPendingEffects
} from "../src/server/membership/recovery.ts"
import { makeStateInfo } from "../src/wire/membershipStatus.ts"
import { getRecoveredEpoch, makeStatement, RECOVERY } from "../src/wire/statement.ts"
import {
  FILES,
  parsePlan,
  RECOVERY_NAME_BYTES,
  unwrapStorage,
  withoutRepairs,
  writeEpoch
} from "./epochDirectory.ts"
import { CommandError } from "./shared/errors.ts"
import { SurvivorWal } from "./survivorWal.ts"

export const SURVIVOR_HELP = `\
If a majority of the members can still start from their data directories, start them
instead, and no data is lost.

Creates a data directory from which the surviving member continues alone. The group must run a
reconfigurable state machine, such as a replicated service on Multi-Paxos. The original directory
is not modified. If several members survive, run the command for each, and keep the result with
the most progress. A corrupt log is salvaged up to the corruption, and the output states what is
missing.

An old member that restarts contacts the survivor at its old address, quarantines its own data and
stops. Old members cannot find the survivor at a new address. To read quarantined data, pass the
"${QUARANTINED_EPOCHS_DIR}" directory to --data-dir, together with an unused --address.`

const EFFECTS_HINT =
  "Run this node with their handlers until they have succeeded, or pass --drop-effects to count " +
  "them as gaps."

/** The surviving member from which the group is recovered. */
export interface Survivor {
  readonly id: number
  readonly group: GroupConfig
  /** The directory that contains the member's WAL. */
  readonly directory: string
  /** A warning about data loss that the WAL alone may not show. */
  readonly warning?: string | undefined
  /** The member's new address, or `undefined` to keep the old address. */
  readonly address?: string | undefined
  /** The member's new public key, if its old private key is lost. */
  readonly key?: string | undefined
  /** Whether the operator accepts that pending Effects become gaps. */
  readonly dropEffects?: boolean | undefined
}

interface Recovered {
  /** The new group, whose only member is the survivor. */
  readonly group: GroupConfig
  /** The highest ID that any old member had. */
  readonly highestId: number
  /** Tells the operator what was recovered and what was lost. */
  readonly report: string
}

/** Writes the next epoch's files into the directory `out`. */
export const recoverSurvivor = (survivor: Survivor, out: string, files = FILES): Recovered => {
  const { id, group, directory, warning } = survivor
  // At its old address, the result would receive the calls of the recovered group's clients.
  const path = resolve(directory)
  const isQuarantined =
    basename(path) === QUARANTINED_EPOCHS_DIR || isQuarantine(basename(dirname(path)))
  if (isQuarantined && survivor.address === undefined)
    throw new CommandError("quarantined data requires --address: choose an unused one")
  const disk = files.openDisk(directory)
  try {
    const configuredPlan = parsePlan(group)
    const { name } = configuredPlan.group
    const store = unwrapStorage(EpochStore.open(withoutRepairs(disk), name))
    const { unrecoverable, manifest } = store
    if (unrecoverable !== undefined)
      throw new CommandError(
        `cannot recover group "${name}": ${unrecoverable.reason}; ${unrecoverable.hint}`
      )
    const { root = configuredPlan, chain, live, disconnected } = manifest
    const open = ({ number }: GroupPlan) =>
      new SurvivorWal(withoutRepairs(store.getDisk(number)), id, name)
    // Soon after a membership change, the previous epoch's log is a second copy of the state.
    const problem = live.length > 1 ? findProblem(() => open(live[1]!)) : undefined
    const last = live.at(problem === undefined ? -1 : 0)
    const quarantine = join(directory, QUARANTINED_EPOCHS_DIR)
    const plans = [root, ...chain.map(({ plan }) => plan)]
    const newest = plans.at(-1)!
    const template = store.withoutRevoked(last ?? configuredPlan, configuredPlan)
    const plan = planSoloEpoch(template, getRecoveredEpoch(newest.number), survivor)
    if (last === undefined)
      throw new CommandError(
        disk.list().includes(QUARANTINED_EPOCHS_DIR)
          ? `${directory} has been quarantined; pass --data-dir ${quarantine}`
          : `${directory} contains no state; use another member's data directory`
      )
    const others = [
      ...disconnected.map((it) => it.plan),
      ...live.filter((it) => it.number < last.number)
    ]
    const { effects, gaps } = findPendingEffects(open(last).replay)
    const dropped = [
      ...others.flatMap((it) => listEffects(it.number, () => open(it))),
      ...effects.map(formatEffect)
    ]
    if (dropped.length > 0 && survivor.dropEffects !== true)
      throw new CommandError(
        `recovery would drop these pending Effects:\n${dropped.join("\n")}\n${EFFECTS_HINT}`
      )
    const source = open(last)
    let applied: ReadonlyArray<AppliedIndex> = []
    const recovery = {
      name: toHex(randomBytes(RECOVERY_NAME_BYTES)),
      timeMs: Date.now(),
      service: ""
    }
    writeEpoch(files.openDisk(out, true), { id, plan, recovery }, (append) => {
      applied = buildRecoveryWal(source.replay, append)
      if (dropped.length > 0) append({ entries: [{ kind: "gaps", count: gaps + dropped.length }] })
      const index = Math.max(0, ...applied.map((it) => it.index))
      const states = [makeStateInfo({ index })]
      const certificate = makeStatement(RECOVERY, newest, { next: plan.encodedConfig, states })
      return { root, chain: [...chain, { certificate, plan }] }
    })
    if (source.corruption !== undefined && applied.length === 0) {
      const hint = "use another member's data directory, or restore a backup"
      throw new CommandError(
        `${source.corruption}; no complete state precedes the corruption: ${hint}`
      )
    }
    const ranges = applied.map(({ lane, index }) => `${lane} 1 to ${index}`).join(", ")
    const highestId = Math.max(
      ...[...plans, configuredPlan].flatMap(({ system }) => system.members)
    )
    const losses = [...source.describeLosses(applied)]
    if (dropped.length > 0)
      losses.push("Warning: these pending Effects were dropped, and count as gaps:", ...dropped)
    if (problem !== undefined)
      losses.unshift(`Warning: the writes of epoch ${live[1]!.number} are lost: ${problem}.`)
    if (warning !== undefined) losses.unshift(`Warning: ${warning}.`)
    const report = `Recovered group "${name}" with node ${id} as its only member.
Progress: epoch ${last.number}, ${ranges || "nothing applied"}
${losses.length > 0 ? `\n${losses.join("\n")}\n` : ""}
If other members have survived, use the one with the highest epoch, and then the highest index.
Commands that never reached this node are lost, even if they were acknowledged to clients.
Commands that this node received but had not committed are now applied, even if they were never
acknowledged.

Warning: do not restart the old members with their old data directories. An old member that reaches
this node quarantines its data and stops. However, a majority of old members that cannot reach this
node at its old address, or that it does not know, would serve the old state (split brain).
`
    return { group: toGroupConfig(plan), highestId, report }
  } finally {
    disk.close()
  }
}

const formatEffect = ({ session, index, phase }: EffectStartedEntry): string =>
  `  call ${formatCall({ lane: session, index })}: ${phase}`

/** Lists the pending Effects of an old epoch, whose log is not needed for anything else. */
const listEffects = (epoch: number, open: () => SurvivorWal): ReadonlyArray<string> => {
  const unknown = (cause: string) => `  an unknown number in epoch ${epoch}: ${cause}`
  try {
    const { replay, corruption } = open()
    const lines = findPendingEffects(replay).effects.map(formatEffect)
    return corruption === undefined ? lines : [...lines, unknown(corruption)]
  } catch (error) {
    if (error instanceof StorageError) return [unknown(formatCause(error))]
    throw error
  }
}

/** Returns the reason why a log yields no state, or `undefined` if it yields one. */
const findProblem = (open: () => SurvivorWal): string | undefined => {
  try {
    const source = open()
    return buildRecoveryWal(source.replay, () => {}).length > 0 ? undefined : source.corruption
  } catch (error) {
    if (error instanceof StorageError) return formatCause(error)
    throw error
  }
}

/** Plans the next epoch, with the survivor as its only member. */
const planSoloEpoch = (
  last: GroupPlan,
  epoch: number,
  { id, address, key }: Survivor
): GroupPlan => {
  const { quorums: _, ...config } = toGroupConfig(last)
  const { name, faults, system, transport, durable } = last.group
  const fail = (reason: string): never => {
    throw new CommandError(`cannot recover group "${name}": ${reason}`)
  }
  if (faults === "byzantine" || system.learners !== undefined)
    return fail(
      "its fault model does not allow trusting a single member; use --backup to start a new group"
    )
  if (config.thresholdKeys !== undefined)
    return fail("its threshold keys need a quorum; use --backup to start a new group")
  if (!durable) return fail("the group is not durable, so it has no data on disk")
  if (transport === "unary") return fail('"transport": "unary" does not support membership changes')
  const node = config.nodes.find((it) => it.id === id)
  if (node === undefined)
    return fail(`unknown node ${id}; expected one of ${system.members.join(", ")}`)
  const nodes = [{ ...node, ...(address && { address }), ...(key && { key }) }]
  return parsePlan({ ...config, epoch, f: 0, nodes })
}
