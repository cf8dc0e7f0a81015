/**
 * Manages the layout of a node's data directory across membership changes.
 *
 * Each epoch has its own store. The first epoch's store is the data directory itself, and each
 * later epoch has a subdirectory named `epoch-N`. A `GroupPlan` holds an epoch's number and
 * configuration.
 *
 * The manifest file `epochs` lists the live, canceled and ended epochs, and is replaced atomically.
 * An epoch is durably marked as ended before its store is deleted, so the next start can finish a
 * deletion that a crash interrupted.
 *
 * The manifest holds the plans of only a few canceled epochs. Older ones are *forgotten*: they keep
 * their stores, in case the group runs them after all, but are listed only by number and digest.
 *
 * If the other members ended an epoch without this node, its store may contain writes that exist
 * nowhere else. That store is moved to `quarantined-epochs` instead of being deleted. The
 * quarantine is laid out like a data directory, so that `quorate recover` can read it.
 */

import { fromHex, toHex } from "../../base/bytes.ts"
import { getErrorHint, getErrorMessage, isDataLoss } from "../../base/errorMessage.ts"
import { LIMITS } from "../../base/limits.ts"
import type { Disk, DiskFailure } from "../../base/ports.ts"
import { sha256 } from "../../base/sha256.ts"
import { decodePlan, type GroupPlan, toEpochPlan } from "../../group/groupPlan.ts"
import { listRequesters, type Requesters } from "../../group/linkPolicy.ts"
import { encodeMetadataFile, readMetadataFile } from "../../server/wal/metadataFile.ts"
import type { StorageProblem } from "../../server/wal/wal.ts"

/** The third argument of {@link decodePlan}. */
type View = Parameters<typeof decodePlan>[2]
type DiskCallback = (failure: DiskFailure | undefined) => void

export const MANIFEST_FILE = "epochs"
/** The quarantine is inside the data directory, because a rename cannot cross volumes. */
export const QUARANTINED_EPOCHS_DIR = "quarantined-epochs"
/**
 * The number of ended epochs whose digests are kept. A member or client that knows only one of
 * these epochs is redirected to the current epoch.
 */
export const ENDED_EPOCHS_MAX = 64
/** The maximum number of forgotten epochs whose stores are kept. */
export const FORGOTTEN_EPOCHS_MAX = 64

/** Identifies the epoch to which a store belongs. The group digest is in hex. */
interface StoreEntry {
  readonly number: number
  readonly digest: string
}

interface EpochManifest {
  /** The highest number of an ended epoch, or 0 if no epoch has ended. */
  readonly ended: number
  /** The group digests of ended epochs, newest last. */
  readonly digests: ReadonlyArray<Uint8Array>
  /** The hex keys of the members of ended epochs, newest last; at most `membersMax`. */
  readonly formerKeys: ReadonlyArray<string>
  /** The running epochs. */
  readonly live: ReadonlyArray<GroupPlan>
  /**
   * The canceled epochs. Their stores are kept until an earlier epoch has ended, because until then
   * the other members may still choose a canceled epoch as the successor.
   */
  readonly canceled: ReadonlyArray<GroupPlan>
  /** The forgotten epochs, in ascending order. An entry stays if its epoch is resumed. */
  readonly forgotten: ReadonlyArray<StoreEntry>
  /** By epoch number. See {@link EpochStore.getRequesters}. */
  readonly requesters: Readonly<Record<number, Requesters>>
  /** By epoch number, a digest of its clients and operators. Covers the latest epochs. */
  readonly access: Readonly<Record<number, string>>
  readonly recovered?: RecoveryPoint | undefined
}

/** The name prefix of a directory that is being deleted. */
const DISCARDED_PREFIX = "discarded-"

const NO_EPOCHS: EpochManifest = {
  ended: 0,
  digests: [],
  formerKeys: [],
  live: [],
  canceled: [],
  forgotten: [],
  requesters: {},
  access: {}
}

/** {@link EpochManifest} as it is stored, with digests in hex and each epoch as its group file. */
interface EpochsFile {
  readonly ended: number
  readonly digests: ReadonlyArray<string>
  readonly formerKeys: ReadonlyArray<string>
  readonly live: ReadonlyArray<unknown>
  readonly canceled: ReadonlyArray<unknown>
  readonly forgotten: EpochManifest["forgotten"]
  readonly requesters: EpochManifest["requesters"]
  readonly access: EpochManifest["access"]
  readonly recovered?: { readonly index: number; readonly digests: ReadonlyArray<string> }
}

/** The point at which disaster recovery restarted the group without its lost members. */
export interface RecoveryPoint {
  /** The last index that the group was known to have applied. */
  readonly index: number
  /** The group digests of the epochs that the recovery abandoned. */
  readonly digests: ReadonlyArray<Uint8Array>
}

export class EpochStore {
  private readonly disk: Disk
  private readonly group: string
  private manifest: EpochManifest

  private constructor(disk: Disk, group: string, manifest: EpochManifest) {
    this.disk = disk
    this.group = group
    this.manifest = manifest
  }

  /**
   * Prepares a directory for a member that has never run, by writing an empty manifest.
   *
   * @throws Error if the disk fails
   */
  static format(disk: Disk): void {
    new EpochStore(disk, "", NO_EPOCHS).write(NO_EPOCHS)
  }

  /** Reads the manifest and finishes any deletions that a crash interrupted. */
  static open(disk: Disk, group: string, view?: View): EpochStore | StorageProblem {
    const location = `${disk.path}/${MANIFEST_FILE}`
    const file = readMetadataFile<EpochsFile>(disk, MANIFEST_FILE)
    if ("reason" in file) return file
    if (file.value === undefined) return new EpochStore(disk, group, NO_EPOCHS)
    try {
      const manifest = parseManifest(file.value, group, view)
      if (manifest === undefined) {
        const reason = `missing or invalid epoch manifest for group "${group}"`
        return { location, reason, hint: "check that the data directory belongs to this group" }
      }
      const store = new EpochStore(disk, group, manifest)
      for (const number of store.findLeftovers()) store.remove(number, () => {})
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
    const { live, canceled, digests } = this.manifest
    const isEmpty = live.length + canceled.length + digests.length === 0
    return isEmpty && this.disk.list().includes(MANIFEST_FILE)
  }
  get ended(): number {
    return this.manifest.ended
  }
  get digests(): ReadonlyArray<Uint8Array> {
    return this.manifest.digests
  }
  get live(): ReadonlyArray<GroupPlan> {
    return this.manifest.live
  }
  get canceled(): ReadonlyArray<GroupPlan> {
    return this.manifest.canceled
  }
  get recovered(): RecoveryPoint | undefined {
    return this.manifest.recovered
  }
  /** Whether the disk supports subdirectories, which epochs after the first require. */
  get supportsEpochs(): boolean {
    return this.disk.openDirectory !== undefined
  }

  /** Returns true if this key belonged to a member of an epoch that has ended. */
  wasMember(key: Uint8Array): boolean {
    return this.manifest.formerKeys.includes(toHex(key))
  }

  /**
   * Returns every client that this node's group files have admitted during the epoch. A removed
   * client cannot connect, but its requests must stay valid. Otherwise, a lagging node could never
   * accept the messages that it has missed.
   */
  getRequesters({ number, group }: GroupPlan): Requesters {
    const [earlier, current] = [this.manifest.requesters[number] ?? [], listRequesters(group)]
    return earlier === "any" || current === "any" ? "any" : [...new Set([...earlier, ...current])]
  }

  /** Returns true if the node last ran this epoch with other clients or operators. */
  hasOtherAccess(plan: GroupPlan): boolean {
    const recorded = this.manifest.access[plan.number]
    return recorded !== undefined && recorded !== digestAccess(plan)
  }

  /**
   * Opens an epoch's store.
   *
   * @throws Error with a message for the operator if the disk fails
   */
  getDisk(number: number): Disk {
    return number === 1 ? this.disk : this.disk.openDirectory!(getEpochDir(number))
  }

  /**
   * Deletes a leftover store that has this epoch's number but belongs to a different configuration,
   * such as one that was announced and then canceled. Deleting it is safe, because that epoch never
   * began on this node. Call this method before opening an epoch while the node is running.
   *
   * @throws Error if the disk fails
   */
  discardConflicting(plan: GroupPlan, done: DiskCallback): void {
    const { live, canceled, forgotten } = this.manifest
    const listed = [...live, ...canceled].map(toStoreEntry)
    const stored = [...listed, ...forgotten].find(({ number }) => number === plan.number)
    if (stored?.digest !== toHex(plan.group.digest)) this.discard(plan.number, done)
  }

  /**
   * Drops a canceled epoch's plan but keeps its store, because the node may have voted in the epoch
   * and its peers would reject a new store. At the limit, deletes the store with the lowest number.
   *
   * @throws Error if the disk fails
   */
  forget(number: number, done: DiskCallback): void {
    const plan = this.manifest.canceled.find((it) => it.number === number)
    if (plan === undefined) return
    const others = this.manifest.forgotten.filter((it) => it.number !== number)
    const all = [...others, toStoreEntry(plan)].sort((a, b) => a.number - b.number)
    const forgotten = all.slice(-FORGOTTEN_EPOCHS_MAX)
    this.write({ ...this.manifest, ...this.without(plan), forgotten })
    this.discardUnlisted(all.slice(0, -FORGOTTEN_EPOCHS_MAX), done)
  }

  /** Returns true if {@link forget} may have deleted the epoch's store, with the node's votes. */
  mayHaveDeleted(number: number): boolean {
    const { forgotten } = this.manifest
    const isBelowLimit = forgotten.length === FORGOTTEN_EPOCHS_MAX && number < forgotten[0]!.number
    // A crash can leave an unlisted store behind, and a refused epoch can be listed without one.
    const hasStore = this.isListed(number) && this.disk.list().includes(getEpochDir(number))
    return isBelowLimit && !hasStore
  }

  /** Returns true if a forgotten epoch has this plan's number, but a different configuration. */
  hasForgottenRival(plan: GroupPlan): boolean {
    const { number, digest } = toStoreEntry(plan)
    const forgotten = this.manifest.forgotten.find((it) => it.number === number)
    return forgotten !== undefined && forgotten.digest !== digest && !this.isListed(number)
  }

  private isListed(number: number): boolean {
    return [...this.manifest.live, ...this.manifest.canceled].some((it) => it.number === number)
  }

  /** Deletes the stores of forgotten epochs, except those that the node has resumed since. */
  private discardUnlisted(entries: ReadonlyArray<StoreEntry>, done: DiskCallback): void {
    for (const { number } of entries) if (!this.isListed(number)) this.discard(number, done)
  }

  /** Deletes the store of an epoch that never began on this node, without recording it as ended. */
  private discard(number: number, done: DiskCallback): void {
    if (this.isListed(number)) this.write({ ...this.manifest, ...this.without({ number }) })
    const name = getEpochDir(number)
    if (!this.disk.list().includes(name)) return
    // Deletion is asynchronous, but the caller immediately creates a new store with the same name.
    // Move the old store into a temporary directory, and delete that directory instead.
    const discarded = DISCARDED_PREFIX + name
    this.disk.openDirectory!(discarded)
    this.disk.moveInto!(discarded, [name])
    this.disk.removeDirectory!(discarded, done)
  }

  /**
   * Records an epoch as running. Call this method before the node sends messages in that epoch.
   *
   * @throws Error if the disk fails
   */
  add(plan: GroupPlan): void {
    const { live, canceled } = this.without(plan)
    const access = Object.entries({ ...this.manifest.access, [plan.number]: digestAccess(plan) })
    this.write({
      ...this.manifest,
      canceled,
      access: Object.fromEntries(access.slice(-ENDED_EPOCHS_MAX)),
      requesters: { ...this.manifest.requesters, [plan.number]: this.getRequesters(plan) },
      live: [...live, plan].sort((a, b) => a.number - b.number)
    })
  }

  /**
   * Records an epoch as canceled, and keeps its store.
   *
   * @throws Error if the disk fails
   */
  cancel(plan: GroupPlan): void {
    const { live, canceled } = this.without(plan)
    this.write({ ...this.manifest, live, canceled: [...canceled, plan] })
  }

  /**
   * Records an epoch as ended, then deletes its store.
   *
   * @param done called once per deleted WAL file of the first epoch, and once per later epoch
   * @throws Error if the disk fails
   */
  end(plan: GroupPlan, done: DiskCallback): void {
    const { digests, formerKeys, live, forgotten } = this.manifest
    const keys = new Set([...plan.group.keys.values()].map(toHex))
    const older = formerKeys.filter((key) => !keys.has(key))
    // A restart treats every epoch up to `ended` as finished. If canceled epoch 3 ends while epoch
    // 2 is still live, `ended` must therefore stay below 2.
    const isOldest = live.every(({ number }) => number >= plan.number)
    const ended = Math.max(this.manifest.ended, isOldest ? plan.number : 0)
    this.write({
      ...this.manifest,
      ...this.without(plan),
      ended,
      forgotten: forgotten.filter(({ number }) => number > ended),
      digests: [...digests, plan.group.digest].slice(-ENDED_EPOCHS_MAX),
      formerKeys: [...older, ...keys].slice(-LIMITS.membersMax)
    })
    this.remove(plan.number, done)
    const passed = forgotten.filter(({ number }) => number <= ended && number !== plan.number)
    this.discardUnlisted(passed, done)
  }

  /**
   * Records an epoch as ended, then moves its store to {@link QUARANTINED_EPOCHS_DIR}.
   *
   * @returns the path of the quarantine directory
   * @throws Error if the disk fails
   */
  quarantine(plan: GroupPlan, done: DiskCallback): string {
    const quarantineDisk = this.disk.openDirectory!(QUARANTINED_EPOCHS_DIR)
    // Write the quarantine's manifest first. After a crash, `open` deletes the store of any ended
    // epoch unless that manifest lists the epoch, in which case it moves the store instead.
    openQuarantine(quarantineDisk, plan.group.name).add(plan)
    this.end(plan, done)
    return quarantineDisk.path
  }

  /** Records that disaster recovery abandoned the ended epochs and resumed after `index`. */
  recordRecovery(index: number): void {
    this.write({ ...this.manifest, recovered: { index, digests: this.manifest.digests } })
  }

  private without({ number }: Pick<GroupPlan, "number">): Pick<EpochManifest, "live" | "canceled"> {
    const { live, canceled } = this.manifest
    const excludeEpoch = (plans: ReadonlyArray<GroupPlan>) =>
      plans.filter((it) => it.number !== number)
    return { live: excludeEpoch(live), canceled: excludeEpoch(canceled) }
  }

  private write(manifest: EpochManifest): void {
    const { ended, digests, formerKeys, live, canceled, recovered } = manifest
    const requesters = Object.fromEntries(
      [...live, ...canceled].map(({ number }) => [number, manifest.requesters[number] ?? []])
    )
    const file: EpochsFile = {
      ended,
      digests: digests.map(toHex),
      formerKeys,
      live: live.map(toGroupJson),
      canceled: canceled.map(toGroupJson),
      forgotten: manifest.forgotten,
      requesters,
      access: manifest.access,
      ...(recovered && {
        recovered: { index: recovered.index, digests: recovered.digests.map(toHex) }
      })
    }
    this.disk.create(MANIFEST_FILE, encodeMetadataFile(file))
    this.manifest = { ...manifest, requesters }
  }

  /** Returns the numbers of the ended epochs whose stores still exist. */
  private findLeftovers(): ReadonlyArray<number> {
    const liveNumbers = new Set(this.manifest.live.map(({ number }) => number))
    const numbers = this.disk.list().map((name) => {
      if (name.startsWith("wal-")) return 1
      return Number(/^epoch-(\d+)$/.exec(name)?.[1] ?? 0)
    })
    const leftovers = numbers.filter(
      (it) => it > 0 && it <= this.manifest.ended && !liveNumbers.has(it)
    )
    return [...new Set(leftovers)]
  }

  private remove(number: number, done: DiskCallback): void {
    // A node has no store for an epoch of which it was not a member.
    if (number > 1 && !this.disk.list().includes(getEpochDir(number))) return
    if (this.isQuarantined(number)) return this.move(number, done)
    if (number > 1) return this.disk.removeDirectory!(getEpochDir(number), done)
    const files = this.disk.list().filter((name) => name.startsWith("wal-"))
    for (const name of files) this.disk.remove(name, done)
  }

  private isQuarantined(number: number): boolean {
    if (!this.disk.list().includes(QUARANTINED_EPOCHS_DIR)) return false
    const { live } = openQuarantine(this.disk.openDirectory!(QUARANTINED_EPOCHS_DIR), this.group)
    return live.some((plan) => plan.number === number)
  }

  private move(number: number, done: DiskCallback): void {
    const isOfEpoch = (name: string): boolean =>
      number === 1 ? name.startsWith("wal-") : name === getEpochDir(number)
    try {
      this.disk.moveInto!(QUARANTINED_EPOCHS_DIR, this.disk.list().filter(isOfEpoch))
      done(undefined)
    } catch (thrown) {
      done(`${this.disk.path}/${QUARANTINED_EPOCHS_DIR}: ${getErrorMessage(thrown)}`)
    }
  }
}

/** @throws Error with a message for the operator if the quarantine's manifest is unreadable */
const openQuarantine = (disk: Disk, group: string): EpochStore => {
  const store = EpochStore.open(disk, group)
  if (store instanceof EpochStore) return store
  throw Object.assign(new Error(`${store.location}: ${store.reason}`), store)
}

const toGroupJson = ({ group }: GroupPlan): unknown =>
  JSON.parse(new TextDecoder().decode(toEpochPlan(group).encodedConfig))
const toStoreEntry = ({ number, group }: GroupPlan): StoreEntry => ({
  number,
  digest: toHex(group.digest)
})
const getEpochDir = (number: number): string => `epoch-${number}`

const digestAccess = ({ group: { clients, operators } }: GroupPlan): string => {
  const lists = [clients === "any" ? clients : [...clients].sort(), [...(operators ?? [])].sort()]
  return toHex(sha256(new TextEncoder().encode(JSON.stringify(lists))))
}

/** Returns `undefined` if the file lists an epoch that is not valid for `group`. */
const parseManifest = (file: EpochsFile, group: string, view?: View): EpochManifest | undefined => {
  const plan = (config: unknown) =>
    decodePlan(new TextEncoder().encode(JSON.stringify(config)), group, view)
  const [live, canceled] = [file.live.map(plan), file.canceled.map(plan)]
  if (!isEveryDefined(live) || !isEveryDefined(canceled)) return undefined
  const parseDigests = (hexes: ReadonlyArray<string>) => hexes.map((hex) => fromHex(hex)!)
  const recovered = file.recovered && {
    index: file.recovered.index,
    digests: parseDigests(file.recovered.digests)
  }
  return { ...file, digests: parseDigests(file.digests), live, canceled, recovered }
}

const isEveryDefined = <T>(items: ReadonlyArray<T | undefined>): items is ReadonlyArray<T> =>
  !items.includes(undefined)
