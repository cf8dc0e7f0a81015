/**
 * The identity of a cluster's member, which it stores in its data directory.
 *
 * Invariant: a member's private key exists only next to its write-ahead log (WAL). A node that has
 * lost its disk has forgotten its votes, but it has also lost the key, so it cannot vote again.
 */
import * as Schema from "effect/Schema"
import { toHex } from "../../base/bytes.ts"
import { formatIsoDate, makeDate } from "../../base/dates.ts"
import { getErrorMessage } from "../../base/errorMessage.ts"
import type { NodeId } from "../../base/NodeId.ts"
import type { Disk } from "../../base/ports.ts"
import { sha256 } from "../../base/sha256.ts"
import { formatCause, StorageError } from "../../group/errors.ts"
import type { GroupConfig } from "../../group/Group.ts"
import { isExactly, StoredGroup } from "../../group/groupSchema.ts"
import {
  EpochStore,
  hasLogs,
  MANIFEST_FILE,
  QUARANTINED_EPOCHS_DIR,
  readEpochsFile
} from "../../runtime/host/epochStore.ts"
import { randomBytes } from "../../runtime/transport/clocks.ts"
import { encodeMetadataFile, readMetadataFile } from "../../server/wal/metadataFile.ts"

const Addresses = Schema.Array(Schema.String)
const Seed = Schema.String.check(Schema.isPattern(/^[0-9a-f]{64}$/))

const Rival = Schema.Struct({
  cluster: Schema.String,
  /** The addresses at which its members were running. */
  addresses: Addresses
})
export type Rival = typeof Rival.Type

const MemberIdentity = Schema.Struct({
  /** The ID of the member's cluster. See {@link makeClusterId}. */
  cluster: Schema.String,
  id: Schema.Number,
  /** The seed of the member's Ed25519 key, in hexadecimal. */
  seed: Seed,
  /**
   * The configuration with which the member has asked to join. It does not reflect later changes.
   */
  group: StoredGroup,
  /** Whether the group has accepted this member and the member has caught up. */
  hasJoined: Schema.Boolean,
  /** Whether the member removed itself after a failed start. If so, it needs no `readmit`. */
  hasWithdrawn: Schema.optionalKey(Schema.Boolean),
  /** Why this member must never run again, once its data is known to be corrupt or stale. */
  dataLoss: Schema.optionalKey(Schema.String),
  /** The configured addresses at the last start, from which rivals.ts detects new addresses. */
  addresses: Schema.optionalKey(Addresses),
  /** The cluster to which this member has yielded. See rivals.ts. */
  rival: Schema.optional(Rival)
}).check(Schema.makeFilter(({ id, group }) => group.nodes.some((node) => node.id === id)))
export type MemberIdentity = typeof MemberIdentity.Type

/** The key with which an empty node has offered to found a cluster. It has never voted. */
const FounderKey = Schema.Struct({ seed: Seed, preparedMs: Schema.Number })
export type FounderKey = typeof FounderKey.Type

export const IdentityFile = Schema.Union([MemberIdentity, FounderKey])

export const readIdentityFile = (data: Disk) =>
  readMetadataFile(data, IDENTITY_FILE, isExactly(IdentityFile))

export const IDENTITY_FILE = "identity.json"
/** The subdirectory that receives corrupt data, numbered after the first. No node ever reads it. */
const QUARANTINE = "quarantine"
const SEED_BYTES = 32

export const isQuarantine = (name: string): boolean => /^quarantine(-\d+)?$/.test(name)

export const makeSeed = (): string => toHex(randomBytes(SEED_BYTES))

export const getOwnNode = ({ id, group }: Pick<MemberIdentity, "id" | "group">) =>
  group.nodes.find((node) => node.id === id)!

/** Returns whether the member is adding itself. A founder was listed by the operator instead. */
export const isJoining = ({ hasJoined, group }: MemberIdentity): boolean =>
  !hasJoined && (group.epoch ?? 1) > 1

/**
 * Returns an ID such as `20260131T093000.000Z-3f9a1c2b5d6e7f80`. It depends only on the founders,
 * so concurrent bootstraps agree on it. The ID of a newer cluster sorts after that of an older one.
 */
export const makeClusterId = (createdMs: number, { nodes }: GroupConfig): string => {
  const digest = toHex(sha256(new TextEncoder().encode(JSON.stringify(nodes))))
  return `${formatIsoDate(makeDate(createdMs)).replaceAll(/[-:]/g, "")}-${digest.slice(0, 16)}`
}

/** Persists an identity. Call it before the node sends any message under that identity. */
export const saveIdentity = (data: Disk, identity: MemberIdentity | FounderKey): void => {
  try {
    data.create(IDENTITY_FILE, encodeMetadataFile(identity))
  } catch (cause) {
    const problem = `failed to write ${data.path}/${IDENTITY_FILE}`
    throw new Error(`${problem}: ${getErrorMessage(cause)}`, { cause })
  }
}

/** The contents of a data directory. All fields are absent if it is empty. */
export interface StoredIdentity {
  readonly member?: MemberIdentity | undefined
  readonly founder?: FounderKey | undefined
  /** Why the data cannot be used, if it cannot. */
  readonly dataLoss?: string | undefined
}

/** @throws if the directory is unreadable, or if it belongs to a node with a group file */
export const readIdentity = (data: Disk): StoredIdentity => {
  const file = readIdentityFile(data)
  if ("reason" in file) {
    if (file.dataLoss !== true) throw new StorageError(file)
    return { dataLoss: formatCause(file) }
  }
  const { value } = file
  if (value !== undefined && "cluster" in value) return { member: value, dataLoss: value.dataLoss }
  if (data.list().includes(MANIFEST_FILE))
    throw new Error(
      `data directory ${data.path} belongs to a node with a group file: ` +
        "start it with that file, or use an empty directory"
    )
  const hasRun = listMembers(data).some((name) => hasLogs(data.openDirectory!(name)))
  return hasRun ? { dataLoss: `${data.path}/${IDENTITY_FILE} is missing` } : { founder: value }
}

/** Lists the WAL directories, each of which is named after a member ID. */
const listMembers = (data: Disk): ReadonlyArray<string> =>
  data.list().filter((name) => /^\d+$/.test(name))

/**
 * Returns the epochs that have a log, oldest first, or `undefined` if the member has opened none.
 */
export const readLiveGroups = (data: Disk, id: NodeId): ReadonlyArray<GroupConfig> | undefined => {
  if (!data.list().includes(`${id}`)) return undefined
  const file = readEpochsFile(data.openDirectory!(`${id}`))
  // The node reports a corrupt file when it starts.
  const stored = "value" in file ? file.value : undefined
  return stored?.opened
    ? [...stored.disconnected.map(({ group }) => group), ...stored.live]
    : undefined
}

/**
 * Persists the identity of a member that has yet to join. Only a new key gets an empty log, so a
 * key whose log is lost never votes again.
 */
export const saveNewIdentity = (data: Disk, identity: MemberIdentity): void => {
  if (readIdentity(data).member?.seed !== identity.seed)
    EpochStore.format(data.openDirectory!(`${identity.id}`))
  saveIdentity(data, identity)
}

/** Quarantined epochs may be the only copy of some data. See docs/decisions/0038-recovery.md. */
const listDisposable = (data: Disk): ReadonlyArray<string> =>
  listMembers(data).filter(
    (name) => !data.openDirectory!(name).list().includes(QUARANTINED_EPOCHS_DIR)
  )

/** Deletes the WALs of the member IDs that this node had before `id`. */
export const removeFormerMembers = async (data: Disk, id: NodeId): Promise<void> => {
  for (const name of listDisposable(data)) {
    if (name === `${id}`) continue
    const failure = await new Promise<string | undefined>((done) =>
      data.removeDirectory!(name, done)
    )
    if (failure !== undefined) throw new Error(`failed to delete ${failure}`)
  }
}

/** Moves corrupt or stale data aside, and returns its new path if there is any such data. */
export const quarantineMembers = (
  data: Disk,
  { member, dataLoss }: StoredIdentity
): string | undefined => {
  const names = listDisposable(data)
  if (names.length === 0) return undefined
  let name = QUARANTINE
  for (let number = 2; data.list().includes(name); number++) name = `${QUARANTINE}-${number}`
  const quarantine = data.openDirectory!(name)
  if (member !== undefined) {
    // After a crash during the move, the old member must not restart with an empty log.
    saveIdentity(data, { ...member, dataLoss: dataLoss! })
    // With its own copy of the old identity, the directory is valid input for `recover`.
    saveIdentity(quarantine, member)
  }
  data.moveInto!(name, names)
  return quarantine.path
}
