/**
 * The place of an instance in its group. Each instance keeps its place beside its log. One that has
 * lost its disk takes a new place, because the old one has voted, and does not know for what.
 *
 * The same applies to a replica whose data is corrupt or stale, which is quarantined:
 * - It runs only under a new member id, which a majority of the group must announce first.
 * - It never takes part in a bootstrap, so a service whose disks are all damaged stays down instead
 *   of starting over with an empty state.
 * - Its data is never deleted, and stays in place until the new id is announced, so that
 *   `quorate recover` can salvage the data if no majority is left.
 */
import { setTimeout as sleep } from "node:timers/promises"
import type { Here, Step } from "../../../gen/paxos/v1/members_pb.ts"
import { errorText } from "../../../src/base/errorMessage.ts"
import type { Disk } from "../../../src/base/ports.ts"
import type { LiveTls } from "../../../src/platform-node/files/watchTls.ts"
import { faultsMax } from "../../../src/quorum/FaultModel.ts"
import { encodeMetadataFile, readMetadataFile } from "../../../src/replica/wal/metadataFile.ts"
import { QUARANTINE } from "../../../src/replica/wal/scan.ts"
import { causeOf, StoreInvalid } from "../../../src/runtime/group/errors.ts"
import type { GroupConfig } from "../../../src/runtime/group/Group.ts"
import { SET_ASIDE } from "../../../src/runtime/server/epochStore.ts"
import { epochsOf, type Known } from "../../paxos/members.ts"
import { REPORT_AFTER_MS } from "../startup.ts"
import { FirstStart } from "./bootstrap.ts"
import type { ControlPlane } from "./controlPlane.ts"

export interface Place {
  /** The member that this instance is. */
  readonly id: number
  /** The group when the instance took its place. The group itself knows later changes. */
  readonly group: GroupConfig
  /** The member that it was before it lost its disk, as far as its folder tells. */
  readonly before?: number
  /** The group has accepted this member, which has all that it needs on its disk. */
  readonly isTaken: boolean
  /** Why this member must never run again, once it is quarantined. */
  readonly dataLoss?: string
}

interface Options {
  /** The group as it begins. */
  readonly first: GroupConfig
  /** The place of this instance in the list of addresses. */
  readonly self: number
  /** The data directory, which contains one subdirectory for each member id. */
  readonly data: Disk
  readonly control: ControlPlane
  /** Where this instance listens. Default: its address */
  readonly listen?: string | undefined
  /** The group begins once all instances wait for it. Otherwise a person must order it, too. */
  readonly mayBegin: boolean
  /** Gets a line that tells for what the instance waits. */
  readonly report: (line: string) => void
  readonly tls: Required<LiveTls> | undefined
  /** Why the member in the data directory cannot run, if starting it has revealed data loss. */
  readonly dataLoss?: string | undefined
  /** The peers have reported that the member in the data directory was removed. */
  readonly isRemoved?: boolean
  /** Ends the search. */
  readonly signal?: AbortSignal | undefined
}

const FILE = "place.json"
const LOOK_MS = 200
/** Several instances may wait for one that takes a place. Each waits for a random part of this. */
const TURN_MS_MAX = 10_000
/** The others answer, and are connected to a new instance, within this time. */
const ENTER_MS_MAX = 30_000

/** Keeps the place durably, before the instance says anything in it. */
export const keepPlace = (data: Disk, place: Place): void => {
  try {
    data.create(FILE, encodeMetadataFile(place))
  } catch (cause) {
    throw new Error(`failed to write ${data.where}/${FILE}: ${errorText(cause)}`, { cause })
  }
}

const isMemberDirectory = (name: string): boolean => /^\d+$/.test(name)

/** Deletes the logs of the members that this replica was before it took `place`. */
export const removeFormerMembers = async (data: Disk, place: Place): Promise<void> => {
  if (place.before === undefined) return
  for (const name of data.list()) {
    const isMember = isMemberDirectory(name) && name !== `${place.id}`
    // What was set aside may be the only copy of something: see docs/decisions/0038-recovery.md.
    if (!isMember || data.folder!(name).list().includes(SET_ASIDE)) continue
    const failure = await new Promise<string | undefined>((done) => data.removeFolder!(name, done))
    if (failure !== undefined) throw new Error(`failed to delete ${failure}`)
  }
}

/** Whether the member has been removed from the group and runs no epoch. */
const hasLeft = (data: Disk, id: number): boolean => {
  if (!data.list().includes(`${id}`)) return false
  const file = readMetadataFile<{ live: ReadonlyArray<unknown> }>(data.folder!(`${id}`), "epochs")
  // The node reports a corrupt file when it starts.
  return "value" in file && file.value?.live.length === 0
}

/** Finds the place of this instance, or takes one. */
export const findPlace = async (options: Options): Promise<Place> => {
  const { data, control } = options
  const file = readMetadataFile<Place>(data, FILE)
  if ("what" in file && file.dataLoss !== true) throw new StoreInvalid(file)
  const kept = "what" in file ? undefined : file.value
  const [own, service] = [options.first.group, kept?.group.group]
  if (service !== undefined && service !== own)
    throw new Error(`${data.where} has the state of "${service}": give "${own}" a folder`)
  const { address } = options.first.nodes[options.self - 1]!
  const other = kept?.group.nodes.find(({ id }) => id === kept.id)?.address
  if (other !== undefined && other !== address)
    throw new Error(`${data.where} is the folder of ${other}: give each instance its own`)
  const dataLoss = "what" in file ? causeOf(file) : (options.dataLoss ?? kept?.dataLoss)
  if (dataLoss !== undefined) return quarantine({ ...options, dataLoss }, kept, address)
  const isLeft = kept !== undefined && (options.isRemoved === true || hasLeft(data, kept.id))
  if (kept?.isTaken === true && !isLeft) {
    // Some of the others only dial this instance: it would never hear that they refuse it.
    void ask(othersOf(options), { case: undefined }, control, openTo(options, 1))
    return kept
  }
  const firstStart = new FirstStart(options.first, address, control)
  const close = await control.serveBootstrap(options.listen ?? address, firstStart)
  try {
    return await look(options, kept, isLeft, address, firstStart)
  } finally {
    await close()
  }
}

/** Waits for a new place, then moves the damaged data into the quarantine directory. */
const quarantine = async (
  options: Options & { readonly dataLoss: string },
  kept: Place | undefined,
  address: string
): Promise<Place> => {
  const { first, data, control, dataLoss, report } = options
  const salvage = `npx quorate recover --data ${data.where} --out NEW`
  if (first.nodes.length === 1)
    throw new Error(`${dataLoss}; no other replica exists, so restore a backup or run: ${salvage}`)
  report(
    `replica data quarantined: ${dataLoss}; rejoining as a new member once a majority is running ` +
      `(if most disks are damaged, stop the replicas and run: ${salvage})`
  )
  // Nothing serves this bootstrap, so no peer can count this replica as one without a state.
  const place = await look(options, kept, true, address, new FirstStart(first, address, control))
  const moved = data.folder!(QUARANTINE)
  if (kept !== undefined) {
    // After a crash during the move, the old member must not restart with an empty log.
    keepPlace(data, { ...kept, dataLoss })
    // With its own copy of the old place, the directory is valid input for `quorate recover`.
    keepPlace(moved, kept)
  }
  data.moveInto!(QUARANTINE, data.list().filter(isMemberDirectory))
  report(`quarantined data moved: delete ${moved.where} once member ${place.id} is ready`)
  return place
}

const othersOf = ({ first, self }: Options): ReadonlyArray<string> => {
  const { address } = first.nodes[self - 1]!
  return first.nodes.flatMap((node) => (node.address === address ? [] : [node.address]))
}

/**
 * Tells once which instance ends connections without TLS.
 * @param least one that begins does so, too, once it has found its place: it must end so many
 */
const openTo = ({ report }: Options, least: number): ((address: string) => void) => {
  const times = new Map<string, number>()
  return (address) => {
    const count = (times.get(address) ?? 0) + 1
    times.set(address, count)
    const remedy = "if it has a secret, give this instance the same"
    if (count === least) report(`${address} ends connections without TLS; ${remedy}`)
  }
}

const look = async (
  options: Options,
  kept: Place | undefined,
  isLeft: boolean,
  address: string,
  firstStart: FirstStart
): Promise<Place> => {
  const { first, self, data, mayBegin, report, tls, control, signal } = options
  const isQuarantined = options.dataLoss !== undefined
  const [others, closed] = [othersOf(options), openTo(options, 2)]
  let quietUntilMs = isQuarantined ? Number.POSITIVE_INFINITY : performance.now() + REPORT_AFTER_MS
  let compareAtMs = quietUntilMs
  for (;;) {
    const news = firstStart.news()
    // The first of them to begin waits for the others, and would answer them late.
    const nobody = firstStart.ordered.then((): ReadonlyArray<Here> => [])
    const answers = await Promise.race([ask(others, { case: undefined }, control, closed), nobody])
    // The pause below does not notice an abort while probes from other replicas keep skipping it.
    signal?.throwIfAborted()
    if (mayBegin && self === 1 && kept === undefined && !isQuarantined) await firstStart.begin()
    const { isOrdered } = firstStart
    const epochs = epochsOf(answers)
    const newest = epochs.findLast(({ state }) => state === "active")
    const place = newest?.group.nodes.find((node) => node.address === address)
    const isNew = !isQuarantined && place !== undefined && !newest!.seen.includes(place.id)
    const hasMost = newest !== undefined && answers.length * 2 > newest.group.nodes.length
    if (hasMost && isLeft && place === undefined) checkRoom(newest.group, options, address)
    if (hasMost && !isNew) {
      const taken = await takePlace(epochs, newest, kept?.id ?? 0, {
        address,
        others,
        control,
        signal
      })
      if (taken !== undefined) return { ...taken, ...(kept && { before: kept.id }) }
    } else if (kept && !isLeft && !hasMost) return kept
    else if (isNew && (hasMost || isOrdered))
      return { id: place.id, group: newest!.group, isTaken: false }
    else if (answers.length === 0 && isOrdered) return { id: self, group: first, isTaken: false }
    if (performance.now() > quietUntilMs) {
      quietUntilMs = Number.POSITIVE_INFINITY
      const files = tls?.dial.ca === undefined ? "" : " --ca FILE --cert FILE --cert-key FILE"
      const secret = tls?.dial.shared === undefined ? "" : "with the secret in QUORATE_SECRET, "
      const command = `${secret}run: npx quorate begin ${address}${files}`
      const what =
        answers.length > 0
          ? "this instance takes its place once more than half of the group runs with its state"
          : mayBegin
            ? "the group begins once all instances run: start the others"
            : `if this is the first start of all instances, ${command}`
      report(`${data.where} holds no state; ${what}`)
    }
    if (performance.now() > compareAtMs) {
      compareAtMs = performance.now() + REPORT_AFTER_MS
      void firstStart.newConflicts().then((conflicts) => {
        for (const line of conflicts) report(line)
      })
    }
    await Promise.race([news, sleep(LOOK_MS, undefined, { signal })])
  }
}

/**
 * An instance that was replaced may come back with its machine. One more member than wanted would
 * be missed by the group when the machine goes again.
 */
const checkRoom = ({ nodes }: GroupConfig, { first }: Options, address: string): void => {
  if (nodes.length < first.nodes.length) return
  const others = nodes.map((node) => node.address).join(", ")
  const remedy = 'stop this one, or name its address in the "nodes" of all'
  throw new Error(`the group runs at ${others}, and not at ${address} any more: ${remedy}`)
}

/**
 * Puts this instance into the group, in place of the member at its address. If the machine has a
 * new address too, the list names it instead of one that is gone.
 * @param formerId the id in this data directory, which the group may have forgotten
 */
const takePlace = async (
  epochs: ReadonlyArray<Known>,
  { group }: Known,
  formerId: number,
  {
    address,
    others,
    control,
    signal
  }: Pick<Options, "control" | "signal"> & {
    readonly address: string
    readonly others: ReadonlyArray<string>
  }
): Promise<Place | undefined> => {
  const last = epochs.at(-1)!
  if (last.state === "announced") {
    const isMember = (id: number) => group.nodes.some((node) => node.id === id)
    // Another instance takes a place now, and fetches the state.
    if (last.linked.some((id) => !isMember(id))) return undefined
    // It has not come yet, or died.
    await sleep(TURN_MS_MAX * Math.random(), undefined, { signal })
    const now = epochsOf(await ask(others, { case: undefined }, control)).at(-1)
    // The group has gone on: look again who is in it.
    if (now?.number !== last.number || now.state !== "announced") return undefined
  }
  const ids = epochs.flatMap((epoch) => epoch.group.nodes.map((node) => node.id))
  const id = Math.max(formerId, ...ids) + 1
  const unlisted = group.nodes.flatMap((node) =>
    node.address === address || others.includes(node.address) ? [] : [node.address]
  )
  const gone = (await ask(unlisted, { case: undefined }, control)).length === 0 ? unlisted : []
  const staying = group.nodes.filter(
    (node) => node.address !== address && !gone.includes(node.address)
  )
  const next = nextGroup(group, [...staying, { id, address }], last.number + 1)
  const answers = await ask(others, { case: "announce", value: JSON.stringify(next) }, control)
  const isAnnounced = answers.filter(({ problem }) => problem === "").length * 2 > staying.length
  return isAnnounced ? { id, group: next, isTaken: false } : undefined
}

/** The group with other members. It survives as many faults as it can. */
export const nextGroup = (
  group: GroupConfig,
  nodes: GroupConfig["nodes"],
  epoch: number
): GroupConfig => ({ ...group, nodes, f: faultsMax("crash", nodes.length), epoch })

/** Another instance wanted to join, and this one took too long. It may look for a place again. */
export class Overtaken extends Error {}

/** Resolves once the group has begun to count on this instance. Call it when the instance runs. */
export const enterGroup = async (
  { id, group }: Pick<Place, "id" | "group">,
  control: ControlPlane,
  signal?: AbortSignal
): Promise<void> => {
  const { epoch = 1, nodes } = group
  if (epoch === 1) return
  const others = nodes.flatMap((node) => (node.id === id ? [] : [node.address]))
  for (
    let untilMs = performance.now() + ENTER_MS_MAX;
    ;
    await sleep(LOOK_MS, undefined, { signal })
  ) {
    await ask(others, { case: "activate", value: epoch }, control)
    const answers = await ask(others, { case: undefined }, control)
    const here = epochsOf(answers).find(({ number }) => number === epoch)
    if (here !== undefined && here.state !== "announced" && here.state !== "cancelled") return
    if (here?.state === "cancelled")
      throw new Overtaken("another change of the group came first: try again")
    // The instance fetches the state first, which may take minutes.
    if (here?.linked.includes(id)) untilMs = performance.now() + ENTER_MS_MAX
    if (performance.now() > untilMs)
      throw new Error("the group did not answer in time: start the others, and try again")
  }
}

/**
 * Restricts membership calls to replicas of the service `name`. A replica of any other service is
 * reported once and then treated as unreachable, so that this replica never joins the wrong group.
 */
export const onlyService = (
  control: ControlPlane,
  name: string,
  report: (line: string) => void
): ControlPlane => {
  const reported = new Set<string>()
  return {
    ...control,
    changeMembers: async (address, ...rest) => {
      const here = await control.changeMembers(address, ...rest)
      const other = epochsOf([here]).find(({ group }) => group.group !== name)?.group.group
      if (other === undefined) return here
      const what = `${address} runs service "${other}", not "${name}"`
      const line = `configuration mismatch: ${what}; give each service its own addresses`
      if (!reported.has(address)) report(line)
      reported.add(address)
      throw new Error(line)
    }
  }
}

/** Asks each instance that answers. These calls need no knowledge of the group's members. */
export const ask = async (
  addresses: ReadonlyArray<string>,
  step: Step["step"],
  control: ControlPlane,
  closed?: (address: string) => void
): Promise<ReadonlyArray<Here>> => {
  const answers = await Promise.allSettled(
    addresses.map((address) => control.changeMembers(address, step, closed))
  )
  return answers.flatMap((it) => (it.status === "fulfilled" ? [it.value] : []))
}
