/** `hetpaxos reference`, which runs one role in a cluster of the Rust reference implementation. */
import { randomInt } from "node:crypto"
import { writeFileSync } from "node:fs"
import { setTimeout } from "node:timers/promises"
import type { JsonValue } from "@bufbuild/protobuf"
import * as Effect from "effect/Effect"
import { CommandError } from "../../../cli/shared/errors.ts"
import { readJson } from "../../../src/platform-node/files/readText.ts"
import { Acceptor, type Entry, MESSAGES_MAX } from "./acceptor.ts"
import { type Config, parseConfig } from "./config.ts"
import { makeConfigs } from "./keygen.ts"
import { findSigner, hashValue, makeProposal, signRefs } from "./message.ts"
import { getDecidedLearners } from "./predicates.ts"
import { Streams } from "./streams.ts"

/** The ports that the reference implementation's own configuration generator uses. */
const PORTS = [8700, 8701, 8702, 8703]
/** The cap on the backoff between proposals, before jitter. */
const PROPOSE_MS_MAX = 60_000

/** Summarizes a message on one line. */
const formatEntry = ({ addresses }: Config, entry: Entry): string => {
  const { hash, signer, ballot, freshFor, votesFor } = entry
  if (signer === undefined) return `${hash} 1a: ${ballot.value}`
  const kinds = [
    ...(votesFor.size > 0 ? [`2a for ${[...votesFor].join(", ")}`] : []),
    ...(freshFor.size > 0 ? [`1b fresh for ${[...freshFor].join(", ")}`] : [])
  ]
  return `${hash} ${addresses[signer]!.name}: ${kinds.join("; ") || "1b fresh for no learner"}`
}

/** Serves as an acceptor and prints each message until stopped. */
const runAcceptor = async (config: Config, streams: Streams): Promise<void> => {
  await streams.listen(config.addresses[config.self]!)
  let count = 0
  for await (const entry of streams.messages()) {
    console.log(formatEntry(config, entry))
    if (++count === MESSAGES_MAX)
      console.error(
        `message limit reached: the acceptor holds ${count} messages; start a new cluster`
      )
  }
}

/** Prints each learner's decision, and returns once all learners have decided. */
const runLearner = async ({ learners, proposal }: Config, streams: Streams): Promise<void> => {
  const decided = new Set<string>()
  for await (const entry of streams.messages()) {
    const { value, atMs } = entry.ballot
    for (const learner of getDecidedLearners(learners, entry, streams.known)) {
      if (decided.has(learner)) continue
      decided.add(learner)
      // Messages carry only hashes, so only this process's own proposal can be shown as text.
      const text = value === hashValue(proposal) ? ` (${proposal})` : ""
      console.log(`${learner} decided ${value}${text}, proposed ${new Date(atMs).toISOString()}`)
    }
    if (decided.size === learners.size) return
  }
}

/** Returns the value of the highest vote, which is often the only value that can be decided. */
const findLastVotedValue = (known: ReadonlyArray<Entry>): string | undefined => {
  const votes = known.filter(({ votesFor }) => votesFor.size > 0)
  const [last] = votes.toSorted((a, b) => (a.ballot.key < b.ballot.key ? 1 : -1))
  return last?.ballot.value
}

/** Proposes until all learners have decided. The reference's proposers never stop. */
const runProposer = async (config: Config, streams: Streams): Promise<void> => {
  if (config.proposal === "")
    throw new Error('missing proposal: set "proposal" in the configuration file')
  const end = runLearner(config, streams).then(() => true)
  for (let waitMs = 1_000; ; waitMs = Math.min(2 * waitMs, PROPOSE_MS_MAX)) {
    const nowMs = Date.now()
    const seconds = BigInt(Math.floor(nowMs / 1_000))
    const value = findLastVotedValue(streams.known) ?? hashValue(config.proposal)
    streams.receive(makeProposal(seconds, (nowMs % 1_000) * 1e6, value))
    // Random jitter keeps dueling proposers from colliding again.
    if (await Promise.race([end, setTimeout(waitMs + randomInt(waitMs), false, { ref: false })]))
      return
  }
}

const ROLES = { acceptor: runAcceptor, learner: runLearner, proposer: runProposer }
type Role = keyof typeof ROLES

/** Runs a role until it completes or `stop` is aborted. */
export const runRole = async (role: Role, config: Config, stop: AbortController) => {
  const { addresses, learners, privateKey, self } = config
  const keys = addresses.map(({ key }) => key)
  const sign = (refs: ReadonlyArray<string>) => signRefs(refs, privateKey)
  const isAcceptor = role === "acceptor"
  const acceptor = new Acceptor({
    learners,
    findSigner: (message) => findSigner(message, keys),
    ...(isAcceptor ? { signer: { rank: self, sign } } : {})
  })
  const streams = new Streams(acceptor, stop.signal)
  for (const [rank, address] of addresses.entries())
    if (!isAcceptor || rank !== self) void streams.dial(address)
  try {
    await ROLES[role](config, streams)
  } finally {
    // Open streams would otherwise keep the process alive after the role has completed.
    stop.abort()
  }
}

const keygen = (prefix: string): void => {
  for (const [i, text] of makeConfigs(PORTS).entries()) {
    const file = `${prefix}_${i}_config.json`
    writeFileSync(file, text, { flag: "wx", mode: 0o600 })
    console.log(file)
  }
}

/** @param path the configuration file, or for `keygen` the prefix of the files to write */
export const runReference = (task: Role | "keygen", path: string) =>
  Effect.tryPromise({
    try: async (interrupted) => {
      if (task === "keygen") return keygen(path)
      const stop = new AbortController()
      interrupted.addEventListener("abort", () => stop.abort())
      await runRole(task, parseConfig(readJson(path) as JsonValue), stop)
    },
    catch: (error) => new CommandError((error as Error).message)
  })
