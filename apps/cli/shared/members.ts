/**
 * The `members` command, which lists and changes the membership while the group remains available.
 *
 * Each membership is a numbered epoch with its own group file. A change announces the next epoch,
 * waits for any new member to connect, activates the epoch, and waits for the state transfer. Every
 * step is idempotent, so an interrupted command can be rerun.
 */
import { writeFileSync } from "node:fs"
import * as Console from "effect/Console"
import * as Context from "effect/Context"
import * as Argument from "effect/cli/Argument"
import * as Command from "effect/cli/Command"
import * as Flag from "effect/cli/Flag"
import * as Deferred from "effect/Deferred"
import * as Effect from "effect/Effect"
import * as Layer from "effect/Layer"
import * as Option from "effect/Option"
import { Group, type GroupConfig, Quorum } from "quorate"
import { type EpochView, mergeEpochs } from "#internal/platform-node"
import { formatCount } from "#internal/runtime"
import type { ChangeResponse } from "../../../gen/paxos/v1/members_pb.ts"
import { Members } from "../../../gen/paxos/v1/members_quorate.ts"
import { isMajority, withNodes } from "../../membership.ts"
import { GroupFile, GroupLayer } from "./connect.ts"
import { makeUsageError, NO_QUORUM_HINT, ReportedError } from "./errors.ts"
import { parseSeconds, stringArgument, stringFlag } from "./flags.ts"
import { withHelp } from "./help.ts"

type MemberConfig = GroupConfig["nodes"][number]
type Step =
  | { readonly case: undefined }
  | { readonly case: "announce"; readonly value: string }
  | { readonly case: "activate" | "cancel"; readonly value: number }

const NODE = stringArgument("NODE", "The member as ID=HOST:PORT")
const ID = Argument.Int("ID").pipe(Argument.withDescription("The ID of the member to remove"))
const PUBLIC_KEY = stringFlag(
  "public-key",
  "KEY",
  "The new member's public key; required if the group lists keys"
).pipe(Flag.optional)
const WEIGHT = stringFlag(
  "weight",
  "N",
  "The new member's voting weight (default: the replaced member's, or 1)"
).pipe(Flag.optional)
export const TIMEOUT = stringFlag(
  "timeout",
  "DURATION",
  "Cancel the change if the member does not join in time (default: 1h)"
).pipe(Flag.withDefault("1h"))

const parseMember = (text: string, key = Option.none<string>(), weight = Option.none<string>()) => {
  const [, id, address] = /^(\d+)=(.+)$/.exec(text) ?? []
  if (id === undefined || address === undefined)
    return makeUsageError(`invalid member "${text}": expected ID=HOST:PORT`)
  if (Option.isSome(weight) && !/^[1-9]\d*$/.test(weight.value))
    return makeUsageError(`invalid weight "${weight.value}": expected a positive integer`)
  const node: MemberConfig = {
    id: Number(id),
    address,
    ...(Option.isSome(key) && { key: key.value }),
    ...(Option.isSome(weight) && { weight: Number(weight.value) })
  }
  return Effect.succeed(node)
}

const ADD = Command.make(
  "add",
  { node: NODE, key: PUBLIC_KEY, weight: WEIGHT, wait: TIMEOUT },
  ({ node, key, weight, wait }) =>
    Effect.flatMap(parseMember(node, key, weight), (added) => changeMembers(undefined, added, wait))
)

const REMOVE = Command.make("remove", { id: ID }, ({ id }) => changeMembers(id))

const REPLACE = Command.make(
  "replace",
  { id: ID, node: NODE, key: PUBLIC_KEY, weight: WEIGHT, wait: TIMEOUT },
  ({ id, node, key, weight, wait }) =>
    Effect.flatMap(parseMember(node, key, weight), (added) => changeMembers(id, added, wait))
)

const UPDATE = Command.make("update", { node: NODE, wait: TIMEOUT }, ({ node, wait }) =>
  Effect.gen(function* () {
    const { id, address } = yield* parseMember(node)
    const { known, newest } = yield* currentMembers
    const member = newest.group.nodes.find((it) => it.id === id)
    if (member === undefined) return yield* makeNotMemberError(id, newest)
    const nodes = newest.group.nodes.map((it) => (it === member ? { ...it, address } : it))
    const start = (serve: string) =>
      `restart it at ${address} with its existing data directory: ${serve}`
    yield* reconfigure(known, { ...newest.group, nodes }, { id, start, wait })
    yield* Console.log(`member updated: node ${id} is now at ${address}`)
  })
)

const LIST = Command.make("list", {}, () =>
  Effect.gen(function* () {
    const { known } = yield* currentMembers
    for (const epoch of known)
      if (epoch.state !== "canceled") yield* Console.log(formatEpoch(epoch))
  })
)

const CANCEL = Command.make("cancel", {}, () =>
  Effect.gen(function* () {
    const announced = (yield* currentMembers).known.filter(isAnnounced)
    if (announced.length === 0) {
      yield* Console.error("nothing to cancel: no membership change is pending")
      return yield* new ReportedError()
    }
    for (const { number, group } of announced) {
      yield* broadcastStep({ case: "cancel", value: number })
      yield* Console.log(`membership change canceled: ${formatMembers(group)}`)
    }
  })
)

/** @param program the program's name, for the examples in the help */
export const makeMembersCommand = (program: string) => {
  const help = (summary: string, example: string) =>
    withHelp({ summary, examples: [`${program} members ${example}`] })
  return Command.make("members").pipe(
    help("List and change the group's members while the group remains available.", "list"),
    Command.withSubcommands([
      LIST.pipe(help("List the members and any pending changes.", "list")),
      ADD.pipe(help("Add a member.", "add 4=10.0.0.4:7101")),
      REMOVE.pipe(help("Remove a member.", "remove 3")),
      REPLACE.pipe(help("Replace a member with a new member.", "replace 3 4=10.0.0.4:7101")),
      UPDATE.pipe(help("Change a member's address.", "update 3=10.0.0.9:7101")),
      CANCEL.pipe(help("Cancel a membership change that has not taken effect.", "cancel"))
    ])
  )
}

const changeMembers = Effect.fnUntraced(function* (
  removed?: number,
  added?: MemberConfig,
  wait = ""
) {
  const { known, newest } = yield* currentMembers
  const { nodes, quorums } = newest.group
  const isMember = nodes.some(({ id }) => id === removed)
  // An earlier run of this command was interrupted during the new member's state transfer.
  const isResumed =
    !isMember && nodes.some((it) => it.id === added?.id && it.address === added.address)
  if (removed !== undefined && !isMember && !isResumed)
    return yield* makeNotMemberError(removed, newest)
  // A member that has lost its disk may keep its ID, because it starts afresh in the next epoch.
  const former = nodes.find(({ id }) => id === removed && id === added?.id)
  if (added !== undefined && !isResumed && !former && nodes.some(({ id }) => id === added.id)) {
    const hint = 'choose an unused ID, or change its address with "members update"'
    return yield* makeUsageError(`node ${added.id} is already a member; ${hint}`)
  }
  const staying = nodes.filter(({ id }) => id !== removed && id !== added?.id)
  // A new member uses TLS if all existing members do.
  const tls = nodes.every((node) => node.tls) && { tls: true }
  const weight = added?.weight ?? nodes.find(({ id }) => id === removed)?.weight ?? 1
  const { weight: _, ...unweighted } = { ...former, ...added! }
  // Groups are compared in their canonical form, which omits the default weight.
  const joining =
    added === undefined ? [] : [{ ...unweighted, ...(weight > 1 && { weight }), ...tls }]
  const members = [...staying, ...joining].sort((a, b) => a.id - b.id)
  const next: GroupConfig = {
    ...withNodes(newest.group, members),
    ...(quorums && { quorums: replaceInQuorums(quorums, removed, added?.id) })
  }
  const starting = newest.connected.filter((id) => id !== removed && !newest.caughtUp.includes(id))
  // A member that is still catching up from an earlier change may need the departing member.
  for (const id of isResumed ? [added!.id] : starting) yield* waitForCatchUp(id, newest.number)
  const start = (serve: string) => `start it: ${serve} --init`
  if (!isResumed) yield* reconfigure(known, next, added && { id: added.id, start, wait })
  const ids = members.map(({ id }) => id).join(", ")
  const stops =
    removed === undefined || former !== undefined ? "" : `; you can now stop node ${removed}`
  yield* Console.log(`membership changed: the members are ${ids}${stops}`)
})

export const makeNotMemberError = (id: number, { group }: EpochView) =>
  makeUsageError(`node ${id} is not a member; the members are ${formatMembers(group)}`)

/** Sends a step that changes nothing, and returns the known epochs once a majority has replied. */
const readMembers = Effect.fnUntraced(function* (step: Step) {
  for (let tries = 1; ; tries++) {
    const { answers, known } = yield* broadcastStep(step)
    const newest = known.findLast(({ state }) => state === "active")
    // No epoch is active between the end of one epoch and the start of the next, so retry then.
    if (newest !== undefined && isMajority(newest.group.nodes, [...answers.keys()]))
      return { known, newest }
    if (tries === ATTEMPTS_MAX) {
      const { members, weightOf } = (yield* Group).system
      const nodes = newest?.group.nodes ?? members.map((id) => ({ id, weight: weightOf(id) }))
      yield* Console.error(describeNoMajority(nodes, [...answers.keys()]))
      return yield* new ReportedError()
    }
    yield* Effect.sleep(POLL_MS)
  }
})

/** The epochs that a majority of the members know, and the active epoch. */
export const currentMembers = readMembers({ case: undefined })

/**
 * Like {@link currentMembers}, but fails unless the client may change the membership. To test that
 * permission, it sends a request to cancel epoch 0. Members authorize the request like any other
 * step, but it has no effect because epochs start at 1.
 */
export const currentMembersAsOperator = readMembers({ case: "cancel", value: 0 })

const describeNoMajority = (
  members: Parameters<typeof isMajority>[0],
  answering: ReadonlyArray<number>
): string => {
  const silent = members.map(({ id }) => id).filter((id) => !answering.includes(id))
  const isWeighted = members.some(({ weight = 1 }) => weight > 1)
  const replied = members.length - silent.length
  const needed = isWeighted ? "more than half of the weight" : Math.floor(members.length / 2) + 1
  if (isMajority(members, answering))
    return "no active epoch: a membership change is in progress; retry shortly"
  const count = `${replied} of ${formatCount(members.length, "node")} replied, ${needed} required`
  const nodes = silent.map((id) => `node ${id}`).join(", ")
  return `no quorum: ${count}; no reply from ${nodes}; ${NO_QUORUM_HINT}`
}

/** A member that must start before the change can take effect. */
interface JoiningMember {
  readonly id: number
  /**
   * How the member is started. If the operator starts it, this function turns the `serve` command
   * line into instructions to print. If this process starts the member itself, this is a Deferred
   * that receives the next group configuration, and no group file is written.
   */
  readonly start: ((serve: string) => string) | Deferred.Deferred<GroupConfig>
  /** How long to wait for the member before canceling the change, for example `1h`. */
  readonly wait: string
}

/**
 * Moves the group to its next epoch, and waits until the `awaited` member has joined and caught up.
 * It is safe to interrupt and rerun at any time. A different change supersedes an unfinished one.
 */
export const reconfigure = Effect.fnUntraced(function* (
  known: ReadonlyArray<EpochView>,
  next: GroupConfig,
  awaited?: JoiningMember
) {
  const path = yield* GroupFile
  const deadlineMs = awaited && performance.now() + 1_000 * (yield* parseSeconds(awaited.wait))
  const isLocal = awaited !== undefined && typeof awaited.start !== "function"
  // Resume an identical change that is already announced, unless this process starts the member.
  // That member has an empty log, and would have forgotten any votes that it cast in that epoch.
  const resumable = known.find((it) => !isLocal && isAnnounced(it) && isSameGroup(it.group, next))
  const epoch = resumable?.number ?? known.at(-1)!.number + 1
  const text = formatGroupFile({ ...next, epoch })
  let [isReady, lastPrinted] = [false, ""]
  let waiting: string | undefined
  for (;;) {
    const { answers, hasCorrect } = yield* broadcastStep({ case: "announce", value: text })
    const agree = (some: ReadonlyArray<{ id: number }>) => hasCorrect(some.map(({ id }) => id))
    if (isReady) yield* broadcastStep({ case: "activate", value: epoch })
    const reports = next.nodes.flatMap(({ id }) => {
      const known = answers.get(id)?.epochs.find(({ number }) => number === epoch)
      return known === undefined || id === awaited?.id ? [] : [{ ...known, id }]
    })
    const [active, others] = [true, false].map((is) =>
      reports.filter(({ state }) => (state === "active") === is)
    )
    if (agree(active!) && !agree(others!)) break
    const wasReady = isReady
    isReady = agree(reports.filter(({ connected }) => !awaited || connected.includes(awaited.id)))
    if (awaited !== undefined && !isReady && performance.now() > deadlineMs!)
      return yield* cancelChange(epoch, awaited)
    if (awaited !== undefined && agree(reports) && (!isReady || wasReady)) {
      waiting ??= yield* requestStart(awaited, { ...next, epoch })
      const line = isReady
        ? `state transfer in progress: the change is waiting for node ${awaited.id} to catch up`
        : waiting
      if (line !== lastPrinted) yield* Console.error(line)
      lastPrinted = line
    }
    yield* Effect.sleep(POLL_MS)
  }
  if (!isLocal) writeFileSync(path, text)
  if (awaited !== undefined) yield* waitForCatchUp(awaited.id, epoch)
})

/** Publishes the next group for the joining member, and returns instructions for the operator. */
const requestStart = Effect.fnUntraced(function* (
  { id, start }: JoiningMember,
  group: GroupConfig
) {
  if (typeof start !== "function") {
    yield* Deferred.succeed(start, group)
    return `starting node ${id} in epoch ${group.epoch}`
  }
  const file = `${(yield* GroupFile).replace(/\.json$/, "")}.epoch-${group.epoch}.json`
  writeFileSync(file, formatGroupFile(group))
  const serve = `${yield* ServeCommand} --group ${file} --id ${id} --data-dir DIR`
  return `waiting for node ${id}; ${start(serve)}`
})

const formatGroupFile = (group: GroupConfig): string => `${JSON.stringify(group, undefined, 2)}\n`

const cancelChange = Effect.fnUntraced(function* (epoch: number, { id, wait }: JoiningMember) {
  yield* broadcastStep({ case: "cancel", value: epoch })
  yield* Console.error(
    `timed out after ${wait} waiting for node ${id} to join; the membership is unchanged`
  )
  return yield* new ReportedError()
})

/**
 * Waits until the member has caught up. Until then, the member that it replaces must keep running.
 *
 * @param epoch an epoch that has already started. Reports of earlier epochs are ignored, because a
 * departing member may still report an earlier epoch as active.
 */
const waitForCatchUp = Effect.fnUntraced(function* (id: number, epoch: number) {
  let lastPrinted = ""
  for (;;) {
    const { known } = yield* broadcastStep({ case: undefined })
    const newest = known.findLast(({ number, state }) => number >= epoch && state === "active")
    if (newest?.caughtUp.includes(id) === true) return
    if (newest !== undefined && !newest.group.nodes.some((node) => node.id === id))
      return yield* makeNotMemberError(id, newest)
    const line = newest?.connected.includes(id)
      ? `state transfer in progress: do not stop any node until node ${id} has caught up`
      : `state transfer incomplete: node ${id} is unreachable; restart it`
    if (newest !== undefined && line !== lastPrinted) yield* Console.error(line)
    lastPrinted = line
    yield* Effect.sleep(POLL_MS)
  }
})

const isAnnounced = ({ state }: EpochView): boolean => state === "announced"

const isSameGroup = (one: GroupConfig, other: GroupConfig): boolean =>
  JSON.stringify({ ...one, epoch: 0 }) === JSON.stringify({ ...other, epoch: 0 })

const formatMembers = ({ nodes }: GroupConfig): string =>
  nodes
    .map(({ id, address, weight }) => `${id}=${address}${weight ? ` (weight ${weight})` : ""}`)
    .join(" ")

const formatEpoch = ({ number, state, connected, caughtUp, group }: EpochView): string => {
  const missing = group.nodes.filter(({ id }) => !connected.includes(id)).map(({ id }) => id)
  const unreachable = missing.length === 0 ? "" : `; unreachable: ${missing.join(", ")}`
  const fetching = state === "active" ? connected.filter((id) => !caughtUp.includes(id)) : []
  const catchingUp = fetching.length === 0 ? "" : `; catching up: ${fetching.join(", ")}`
  return `epoch ${number}, ${state}: ${formatMembers(group)}${unreachable}${catchingUp}`
}

/** Substitutes the new member for the removed member in the group file's quorum rules. */
const replaceInQuorums = (
  quorums: NonNullable<GroupConfig["quorums"]>,
  removed?: number,
  added?: number
) =>
  JSON.parse(JSON.stringify(quorums), (name, value) =>
    name !== "needed" && value === removed ? (added ?? removed) : value
  )

const POLL_MS = 200
/** The first attempts may time out while links are still being established. */
const ATTEMPTS_MAX = 10
/** Bounds the wait for nodes that are down. */
const REPLY_TIMEOUT_MS = 1_000

/** The command that starts a member. */
export const ServeCommand = Context.Reference("quorate/cli/ServeCommand", {
  defaultValue: () => "quorate-kv serve"
})

/**
 * Sends a step to all members, and returns their replies and the epochs that a correct member
 * reports. Fails if a correct member rejects the step.
 */
const broadcastStep = Effect.fnUntraced(function* (step: Step) {
  const { answers, system } = yield* collectReplies(step)
  const hasCorrect = (nodes: ReadonlyArray<number>) => system.isQuorum(nodes, system.oneCorrect)
  const rejecting: Array<number> = []
  for (const [node, { error }] of answers) {
    if (error !== "") rejecting.push(node)
    if (!hasCorrect(rejecting)) continue
    for (const it of rejecting) yield* Console.error(`node ${it}: ${answers.get(it)!.error}`)
    return yield* new ReportedError()
  }
  const known = mergeEpochs(answers.values(), (reporters) =>
    hasCorrect([...answers.keys()].filter((node) => reporters.includes(answers.get(node)!)))
  )
  return { answers, known, hasCorrect }
})

/** Returns the replies, and the quorums of their epoch, which may be newer than the group file. */
const collectReplies = Effect.fnUntraced(function* (step: Step) {
  const answers = new Map<number, ChangeResponse>()
  let { system } = yield* Group
  const record = Quorum.fold<ChangeResponse, unknown>(
    undefined,
    (_, reply, from) => answers.set(from, reply),
    () => false
  )
  const policy: typeof record = {
    start: (current, targets) => {
      system = current
      return record.start(current, targets)
    }
  }
  const { change } = yield* Members
  yield* change({ step }, { policy, timeout: REPLY_TIMEOUT_MS }).pipe(
    Effect.catchTag("CallError", () => Effect.void)
  )
  return { answers, system }
})

/** The client of the membership service, which reaches members in any epoch. */
export const MembersClient = Members.layer.pipe(Layer.provideMerge(GroupLayer))
