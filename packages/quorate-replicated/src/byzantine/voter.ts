/**
 * Casts one replica's votes (see votes.ts). Only the vote for an upgrade needs an operator. The
 * other votes follow from the replicated state, so a replica that restarts casts them again.
 */
import { getErrorMessage } from "../../../../src/base/errorMessage.ts"
import { LIMITS } from "../../../../src/base/limits.ts"
import type { GroupConfig } from "../../../../src/runtime/group/Group.ts"
import type { ExceptionHandler } from "../errors.ts"
import type { ServiceReplica } from "../replica.ts"
import { type CommitUpgrade, migrationError } from "../upgrade.ts"
import { NO_VALUE, runMigration, type Vote } from "./votes.ts"

interface VoterOptions {
  /** The replica's public key, in hexadecimal. */
  readonly key: string
  /** Appends a vote to the log, signed with that key. */
  readonly submit: (vote: Vote) => Promise<unknown>
  readonly group: () => Pick<GroupConfig, "nodes" | "stateBytesMax">
  readonly warn: ExceptionHandler
}

export class Voter {
  private readonly replica: ServiceReplica<any>
  private readonly options: VoterOptions
  private isVoting = false
  /** The last migration that failed at this replica. */
  private failure: { readonly round: number; readonly reason: string } | undefined

  constructor(replica: ServiceReplica<any>, options: VoterOptions) {
    this.replica = replica
    this.options = options
  }

  /** Casts any vote that is due. Call it whenever the replica has applied a request. */
  onApplied(): void {
    if (!this.isVoting && this.isVoteDue) void this.castDueVotes()
  }

  /** Votes for the replica's own version. If that completes a quorum, waits for the migration. */
  readonly approve: CommitUpgrade = async (catchUp) => {
    const { replica } = this
    const { version } = replica.program
    const wait = () => replica.group.pause().then(catchUp)
    while (replica.machine.pause !== null) await wait()
    if (replica.version >= version) return []
    const { round } = replica.machine.voting
    const isOpen = () => replica.machine.voting.round === round
    while (isOpen() && this.findVote(this.options.key) !== version) {
      await this.options.submit({ round, value: version }).catch(() => {})
      await wait()
    }
    if (isOpen()) {
      const { nodes } = this.options.group()
      const missing = nodes.filter(({ key = "" }) => this.findVote(key.toLowerCase()) !== version)
      return missing.map(({ address }) => address)
    }
    while (replica.machine.pause !== null) await wait()
    if (replica.version >= version) return []
    const { failure } = this
    throw migrationError(replica, failure?.round === round + 1 ? failure.reason : NO_QUORUM)
  }

  private findVote(key: string): number | undefined {
    return this.replica.machine.voting.votes.find((vote) => vote.key === key)?.value
  }

  private get isVoteDue(): boolean {
    const { machine, program, closed } = this.replica
    const value = this.findVote(this.options.key)
    if (closed !== undefined) return false
    if (machine.version === 0) return value !== program.version
    if (machine.pause !== null) return value === undefined
    // A replica that has been rolled back withdraws its vote for the upgrade.
    return value !== undefined && value > program.version
  }

  private async castDueVotes(): Promise<void> {
    const { replica } = this
    this.isVoting = true
    while (this.isVoteDue) {
      try {
        // The replica may be replaying an old part of its log.
        await replica.catchUp()
        if (this.isVoteDue)
          await this.options.submit({ round: replica.machine.voting.round, value: this.choose() })
      } catch {
        // No quorum has responded. The vote remains due.
      }
      await replica.group.pause()
    }
    this.isVoting = false
  }

  private choose(): number {
    const { machine, program } = this.replica
    const { round } = machine.voting
    if (machine.version === 0) return program.version
    if (machine.pause === null || this.failure?.round === round) return NO_VALUE
    const { stateBytesMax = LIMITS.stateBytesMax } = this.options.group()
    try {
      return runMigration(program, machine, stateBytesMax).checksum
    } catch (error) {
      this.options.warn(`state migration failed: version ${machine.pause.version}`, error)
      this.failure = { round, reason: getErrorMessage(error) }
      return NO_VALUE
    }
  }
}

const NO_QUORUM =
  "no quorum of replicas computed the same state in time; " +
  "check the replicas' logs, and check that the migration is deterministic"
