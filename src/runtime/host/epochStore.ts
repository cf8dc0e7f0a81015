/**
 * Manages the layout of a node's data directory across membership changes.
 *
 * The first epoch's log is in the data directory itself, and each later one is in a subdirectory
 * `epoch-N`.
 *
 * The manifest file `epochs` holds the chain of certificates and lists the logs, and is replaced
 * atomically. A log is listed before its node sends anything, and unlisted before it is deleted, so
 * the next start can finish a deletion that a crash interrupted.
 *
 * A log that disaster recovery has abandoned may contain writes that exist nowhere else. It is
 * moved to `quarantined-epochs`, which is laid out so that `quorate recover` can read it.
 */
import { type DescMessage, fromJson, type JsonValue, toJson } from "@bufbuild/protobuf"
import * as Schema from "effect/Schema"
import { StateInfoSchema, StatementSchema } from "../../../gen/quorate/v1/membership_pb.ts"
import { bytesEqual, toHex } from "../../base/bytes.ts"
import { getErrorHint, getErrorMessage, isDataLoss } from "../../base/errorMessage.ts"
import type { Disk, DiskFailure } from "../../base/ports.ts"
import { sha256 } from "../../base/sha256.ts"
import { tryOrUndefined } from "../../base/tryOrUndefined.ts"
import type { GroupConfig } from "../../group/Group.ts"
import { decodePlan, type GroupPlan, toEpochPlan } from "../../group/groupPlan.ts"
import { isExactly, StoredGroup } from "../../group/groupSchema.ts"
import {
  type AccessHistory,
  applyRevocations,
  extendHistory,
  listRequesters,
  type Requesters
} from "../../group/linkPolicy.ts"
import type { GroupProblem } from "../../server/engine/types/protocol.ts"
import {
  CHAIN_MAX,
  EMPTY_MANIFEST,
  listLogs,
  type Manifest
} from "../../server/membership/membership.ts"
import { encodeMetadataFile, readMetadataFile } from "../../server/wal/metadataFile.ts"
import type { StorageProblem } from "../../server/wal/wal.ts"
import type { Statement } from "../../wire/statement.ts"

/** The third argument of {@link decodePlan}. */
type View = Parameters<typeof decodePlan>[2]
type DiskCallback = (failure: DiskFailure | undefined) => void

export const MANIFEST_FILE = "epochs"
/** The quarantine is inside the data directory, because a rename cannot cross volumes. */
export const QUARANTINED_EPOCHS_DIR = "quarantined-epochs"
/** The name prefix of a directory that is being deleted. */
const DISCARDED_PREFIX = "discarded-"
/** Matches a segment of the first epoch's log, or the directory of a later log. */
const LOG_NAME = /^(epoch|wal)-(\d+)$/

/** Returns true if a node has run in the directory. */
export const hasLogs = (disk: Disk): boolean => disk.list().some((name) => LOG_NAME.test(name))

const Keys = Schema.Array(Schema.String)
/** A Protobuf message in its JSON encoding. */
const json = (type: DescMessage) =>
  Schema.declare(
    (value): value is JsonValue =>
      tryOrUndefined(() => fromJson(type, value as JsonValue)) !== undefined
  )
const JsonStatement = json(StatementSchema)

/** A {@link Manifest} as it is stored, with each epoch as its group file. */
export const EpochsFile = Schema.Struct({
  root: Schema.optional(StoredGroup),
  chain: Schema.Array(JsonStatement),
  opened: Schema.Natural,
  live: Schema.Array(StoredGroup),
  disconnected: Schema.Array(Schema.Struct({ group: StoredGroup, gaps: Schema.Natural })),
  unrecoverable: Schema.optional(Schema.Struct({ reason: Schema.String, hint: Schema.String })),
  initial: Schema.Array(json(StateInfoSchema)),
  ballot: Schema.Struct({
    endorsed: Schema.optional(JsonStatement),
    lock: Schema.optional(JsonStatement)
  }),
  /** By epoch number. See {@link EpochStore.getRequesters}. */
  requesters: Schema.Record(Schema.String, Schema.Union([Schema.Literal("any"), Keys])),
  /** The clients and operators of the latest epochs, with a digest of those that last applied. */
  access: Schema.Record(
    Schema.String,
    Schema.Struct({ clients: Keys, operators: Keys, digest: Schema.optional(Schema.String) })
  )
})
type EpochsFile = typeof EpochsFile.Type
type Access = Pick<EpochsFile, "requesters" | "access">

export const readEpochsFile = (disk: Disk) =>
  readMetadataFile(disk, MANIFEST_FILE, isExactly(EpochsFile))

export class EpochStore {
  manifest: Manifest<GroupPlan>
  /** Why `quorate recover` must refuse. The node records it, as that command has no protocols. */
  unrecoverable: GroupProblem | undefined
  /** Set while {@link save} must not record requesters, because the group file may still change. */
  isFounding = false
  /** The group file. {@link save} keeps its epoch's history, because revocations depend on it. */
  groupFile: GroupPlan | undefined
  private readonly disk: Disk
  private access: Access

  private constructor(disk: Disk, manifest: Manifest<GroupPlan> = EMPTY_MANIFEST, access?: Access) {
    this.disk = disk
    this.manifest = manifest
    this.access = access ?? { requesters: {}, access: {} }
  }

  /**
   * Prepares a directory for a member that has never run, by writing an empty manifest.
   *
   * @throws Error if the disk fails
   */
  static format(disk: Disk): void {
    new EpochStore(disk).save(EMPTY_MANIFEST)
  }

  /** Reads the manifest and finishes any deletions that a crash interrupted. */
  static open(disk: Disk, group: string, view?: View): EpochStore | StorageProblem {
    const location = `${disk.path}/${MANIFEST_FILE}`
    const file = readEpochsFile(disk)
    if ("reason" in file) return file
    if (file.value === undefined) {
      // Without the manifest, the node would resume an ended epoch and open the next one again.
      const isLost = disk.openDirectory !== undefined && hasLogs(disk)
      const hint = "restore the file; otherwise, replace this member"
      return isLost
        ? { location, reason: "the file is missing", hint, dataLoss: true }
        : new EpochStore(disk)
    }
    try {
      const manifest = parseManifest(file.value, group, view)
      if (manifest === undefined) {
        const reason = `missing or invalid epoch manifest for group "${group}"`
        return { location, reason, hint: "check that the data directory belongs to this group" }
      }
      const store = new EpochStore(disk, manifest, file.value)
      store.unrecoverable = file.value.unrecoverable
      store.removeUnlisted(() => {})
      for (const name of disk.list())
        if (name.startsWith(DISCARDED_PREFIX)) disk.removeDirectory!(name, () => {})
      return store
    } catch (thrown) {
      const hint = getErrorHint(thrown, "check the disk")
      return { location, reason: getErrorMessage(thrown), hint, dataLoss: isDataLoss(thrown) }
    }
  }

  /** Whether {@link format} has prepared the directory, and no epoch has run in it since. */
  get isNew(): boolean {
    return this.manifest.opened === 0 && this.disk.list().includes(MANIFEST_FILE)
  }
  /** Whether the disk supports subdirectories, which epochs after the first require. */
  get supportsEpochs(): boolean {
    return this.disk.openDirectory !== undefined
  }

  /**
   * Returns every client that the epoch or this node's group files have admitted in it. A removed
   * client cannot connect, but its requests must stay valid. Otherwise, a lagging node could never
   * accept the messages that it has missed.
   */
  getRequesters({ number, group }: GroupPlan): Requesters {
    const certified = this.manifest.chain.find(({ plan }) => plan.number === number)?.plan.group
    const earlier = this.access.requesters[number] ?? (certified ? listRequesters(certified) : [])
    const current = listRequesters(group)
    return earlier === "any" || current === "any" ? "any" : [...new Set([...earlier, ...current])]
  }

  /** Returns the requesters that {@link save} has recorded for an epoch, if it has. */
  getRecordedRequesters(number: number): Requesters | undefined {
    return this.access.requesters[number]
  }

  /** Returns true if the node last ran this epoch with other clients or operators. */
  hasOtherAccess(plan: GroupPlan): boolean {
    const recorded = this.access.access[plan.number]?.digest
    return recorded !== undefined && recorded !== digestAccess(plan)
  }

  /**
   * Returns `plan` without the clients and operators that have been removed from a group file. The
   * file may describe any epoch, because the group may have changed, or be about to.
   */
  withoutRevoked(plan: GroupPlan, file: GroupPlan): GroupPlan {
    const history =
      file.number > plan.number ? extendHistory(undefined, plan.group) : this.getHistory(file)
    const result = toEpochPlan({
      ...plan.group,
      ...applyRevocations(file.group, history, plan.group)
    })
    return digestAccess(result) === digestAccess(plan) ? plan : result
  }

  /** Returns every key that the file's epoch has admitted, on this node or in its certificate. */
  private getHistory(file: GroupPlan, { root, chain } = this.manifest): AccessHistory {
    const known = [root, ...chain.map(({ plan }) => plan)].find((it) => it?.number === file.number)
    // The file may describe a change that lost to another, whose keys it has never listed.
    if (known !== undefined && !bytesEqual(known.digest, file.digest))
      return extendHistory(undefined, file.group)
    return extendHistory(this.access.access[file.number], (known ?? file).group)
  }

  // The methods below throw an error with a message for the operator if the disk fails.

  /** Opens the directory of an epoch's log. */
  getDisk(number: number): Disk {
    return number === 1 ? this.disk : this.disk.openDirectory!(`epoch-${number}`)
  }

  /** Deletes what an interrupted attempt to open an epoch has written. It has sent nothing. */
  discard(number: number, done: DiskCallback): void {
    const name = `epoch-${number}`
    if (!this.disk.list().includes(name)) return
    // Deletion is asynchronous, but the caller immediately reuses the name.
    const discarded = `${DISCARDED_PREFIX}${number}`
    this.disk.openDirectory!(discarded)
    this.disk.moveInto!(discarded, [name])
    this.disk.removeDirectory!(discarded, done)
  }

  /**
   * Durably replaces the manifest, and then deletes the logs that it no longer lists.
   * @param done called once for each deleted file or directory
   */
  save(manifest: Manifest<GroupPlan>, done: DiskCallback = () => {}): void {
    const { root, chain, opened, live, disconnected, initial, ballot } = manifest
    const logs = this.isFounding ? [] : listLogs(manifest)
    const epochs = { ...this.access.access }
    for (const plan of live) {
      const history = extendHistory(epochs[plan.number], plan.group)
      epochs[plan.number] = { ...history, digest: digestAccess(plan) }
    }
    const { groupFile } = this
    // The node may have skipped the file's epoch, whose certificate will leave the chain.
    if (groupFile !== undefined && groupFile.number < opened)
      epochs[groupFile.number] ??= this.getHistory(groupFile, manifest)
    const kept = Object.entries(epochs).filter(
      ([number], i, all) =>
        i >= all.length - CHAIN_MAX.links || Number(number) === groupFile?.number
    )
    const access = {
      requesters: Object.fromEntries(logs.map((plan) => [plan.number, this.getRequesters(plan)])),
      access: Object.fromEntries(kept)
    }
    const encode = (statement: Statement) => toJson(StatementSchema, statement)
    const file: EpochsFile = {
      root: root && toGroupJson(root),
      chain: chain.map(({ certificate }) => encode(certificate)),
      opened,
      live: live.map(toGroupJson),
      disconnected: disconnected.map(({ plan, gaps }) => ({ group: toGroupJson(plan), gaps })),
      unrecoverable: this.unrecoverable,
      initial: initial.map((info) => toJson(StateInfoSchema, info)),
      ballot: {
        endorsed: ballot.endorsed && encode(ballot.endorsed),
        lock: ballot.lock && encode(ballot.lock)
      },
      ...access
    }
    this.disk.create(MANIFEST_FILE, encodeMetadataFile(file))
    this.manifest = manifest
    this.access = access
    this.removeUnlisted(done)
  }

  /**
   * Makes the {@link save} that unlists an epoch move its log to the quarantine instead.
   * @returns the path of the quarantine directory
   */
  quarantine(plan: GroupPlan): string {
    const quarantine = this.openQuarantine(plan.group.name)
    const { root } = this.manifest
    const chain = this.manifest.chain.filter((link) => link.plan.number <= plan.number)
    const live = [...quarantine.manifest.live.filter(({ number }) => number < plan.number), plan]
    quarantine.unrecoverable = this.unrecoverable
    quarantine.save({ ...EMPTY_MANIFEST, root, chain, opened: plan.number, live })
    return quarantine.disk.path
  }

  private openQuarantine(group: string): EpochStore {
    const store = EpochStore.open(this.disk.openDirectory!(QUARANTINED_EPOCHS_DIR), group)
    if (store instanceof EpochStore) return store
    throw Object.assign(new Error(`${store.location}: ${store.reason}`), store)
  }

  private removeUnlisted(done: DiskCallback): void {
    const { root, opened } = this.manifest
    const logs = listLogs(this.manifest)
    const names = this.disk.list()
    const hasQuarantine = root !== undefined && names.includes(QUARANTINED_EPOCHS_DIR)
    const quarantined = hasQuarantine ? this.openQuarantine(root.group.name).manifest.live : []
    for (const name of names) {
      const [, kind, digits] = LOG_NAME.exec(name) ?? []
      const number = kind === "wal" ? 1 : Number(digits)
      const isOf = (plan: GroupPlan) => plan.number === number
      if (kind === undefined || number > opened || logs.some(isOf)) continue
      if (quarantined.some(isOf)) this.disk.moveInto!(QUARANTINED_EPOCHS_DIR, [name])
      else if (kind === "wal") this.disk.remove(name, done)
      else this.disk.removeDirectory!(name, done)
    }
  }
}

const toGroupJson = ({ encodedConfig }: GroupPlan): GroupConfig =>
  JSON.parse(new TextDecoder().decode(encodedConfig))

const digestAccess = ({ group: { clients, operators } }: GroupPlan): string => {
  const lists = [clients === "any" ? clients : [...clients].sort(), [...(operators ?? [])].sort()]
  return toHex(sha256(new TextEncoder().encode(JSON.stringify(lists))))
}

/** Covers an epoch's members, clients and operators, but not the addresses, which may differ. */
export const digestConfiguration = (plan: GroupPlan): Uint8Array =>
  sha256(new TextEncoder().encode(toHex(plan.digest) + digestAccess(plan)))

/** Returns `undefined` if the file lists an epoch that is not valid for `group`. */
export const parseManifest = (
  file: EpochsFile,
  group: string,
  view?: View
): Manifest<GroupPlan> | undefined => {
  let isValid = true
  const parse = (config: Uint8Array): GroupPlan => {
    const plan = decodePlan(config, group, view)
    isValid &&= plan !== undefined
    return plan!
  }
  const parseJson = (config: unknown) => parse(new TextEncoder().encode(JSON.stringify(config)))
  const decode = (value: JsonValue) => fromJson(StatementSchema, value)
  const { endorsed, lock } = file.ballot
  const manifest = {
    root: file.root === undefined ? undefined : parseJson(file.root),
    chain: file.chain
      .map(decode)
      .map((certificate) => ({ certificate, plan: parse(certificate.next) })),
    opened: file.opened,
    live: file.live.map(parseJson),
    disconnected: file.disconnected.map(({ group, gaps }) => ({ plan: parseJson(group), gaps })),
    initial: file.initial.map((value) => fromJson(StateInfoSchema, value)),
    ballot: {
      endorsed: endorsed ? decode(endorsed) : undefined,
      lock: lock ? decode(lock) : undefined
    }
  }
  return isValid ? manifest : undefined
}
