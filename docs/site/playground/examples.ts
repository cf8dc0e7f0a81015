/** The playground's examples. Each is a protocol from this repository, plus a bug to inject. */

/** File contents by file name. */
export type Files = { readonly [name: string]: string }

export type Version = "correct" | "buggy"

export interface Example {
  /** The value of the `example` query parameter. */
  readonly name: string
  readonly title: string
  /** Paths in the repository. The first file is the protocol. */
  readonly files: ReadonlyArray<string>
  /** The replacements in the first file that inject the bug. */
  readonly bug: ReadonlyArray<readonly [correct: string, buggy: string]>
  /** The text behind "Explain the bug". */
  readonly explanation: string
}

const toExamplePaths = (folder: string, ...names: ReadonlyArray<string>): ReadonlyArray<string> =>
  names.map((name) => `examples/${folder}/${name}`)

const broadcast = (...tests: ReadonlyArray<string>) =>
  ["bracha.ts", "proto/rb/v1/broadcast.proto", ...tests].map(
    (name) => `apps/reliable-broadcast/${name}`
  )

const fromPaper = (protocol: string, ...others: ReadonlyArray<string>) =>
  toExamplePaths(
    "mistakes",
    protocol,
    "proto/mistakes/v1/mistakes.proto",
    ...others,
    "modelCheck.ts"
  )

/** The menu lists both the correct and the buggy version of these protocols. */
export const PROTOCOLS: ReadonlyArray<Example> = [
  {
    name: "broadcast",
    title: "Reliable broadcast (Bracha)",
    files: broadcast("bracha.test.ts", "modelCheck.test.ts"),
    bug: [
      [
        ",\n      quorum: ({ votes, reply }) => reply({ text: votes.value })\n    }",
        "\n    },\n    each: ({ message, reply }) => reply({ text: message.text })"
      ]
    ],
    explanation:
      "A node delivers after a single ready message, which may come from the Byzantine node. It " +
      "must wait for a quorum of matching messages."
  },
  {
    name: "paxos",
    title: "Single-decree Paxos",
    files: toExamplePaths(
      "single-decree",
      "decree.ts",
      "proto/decree/v1/decree.proto",
      "decree.test.ts",
      "modelCheck.test.ts"
    ),
    bug: [["last?.text ?? calls.oldest?.message.text", "calls.oldest?.message.text ?? last?.text"]],
    explanation:
      "The proposer prefers its own client's value to a previously accepted value, which may " +
      "already have been chosen. It must propose the accepted value with the highest ballot."
  },
  {
    name: "register",
    title: "Atomic register (ABD)",
    files: toExamplePaths(
      "register",
      "register.ts",
      "proto/register/v1/register.proto",
      "register.test.ts",
      "node.ts"
    ),
    bug: [["register.update(found)", "register.query({})"]],
    explanation:
      "A read does not write its result back to a quorum, so a later read can return an older " +
      "value. This violates linearizability."
  },
  {
    name: "ben-or",
    title: "Randomized consensus (Ben-Or)",
    files: toExamplePaths("ben-or", "benOr.ts", "proto/benor/v1/benor.proto", "benOr.test.ts"),
    bug: [["if (!votes.for(yes).agreed(system.quorum))", "if (votes.for(yes).count === 0)"]],
    explanation:
      "A node decides after a single proposal instead of a quorum. Nodes that missed the " +
      "proposal flip a coin and can decide the opposite value."
  },
  {
    name: "multi-paxos",
    title: "Multi-Paxos",
    files: toExamplePaths(
      "counter",
      "counter.ts",
      "proto/counter/v1/counter.proto",
      "counter.test.ts",
      "simple.ts",
      "proto/counter/v1/simple.proto"
    ),
    bug: [["votes.matching.flatMap(", "votes.matching.slice(0, 1).flatMap("]],
    explanation:
      "A new leader reads only one promise from its quorum, so it can overwrite a chosen value " +
      "that only the other promises report."
  },
  {
    name: "pbft",
    title: "PBFT normal case",
    files: [
      "apps/pbft/normalCase.ts",
      "proto/pbft/v1/normal.proto",
      "apps/pbft/normalCase.test.ts"
    ],
    bug: [["agreed: {\n", "each: ({ message, apply }) => apply(message),\n      agreed: {\n"]],
    explanation:
      "A node executes a request after a single commit message, which may come from the " +
      "Byzantine node. It must wait for a quorum of matching commits."
  },
  {
    name: "simplex",
    title: "Simplex",
    files: toExamplePaths(
      "simplex",
      "simplex.ts",
      "proto/simplex/v1/simplex.proto",
      "simplex.test.ts",
      "chain.ts",
      "counter.ts"
    ),
    bug: [["const mayFinalize = state.timedOut < view", "const mayFinalize = true"]],
    explanation:
      "A node finalizes a view that it has nullified. One quorum can then commit the view's " +
      "block while another quorum lets the next leader skip that block."
  },
  {
    name: "common-subset",
    title: "Common subset (HoneyBadgerBFT)",
    files: [
      "apps/blocks/commonSubset.ts",
      "proto/subset/v1/subset.proto",
      "apps/blocks/commonSubset.slow.test.ts"
    ],
    bug: [
      [
        "Once all agreements have decided, wait for the chosen proposals, and output them.",
        "Once a quorum of chosen proposals has arrived, output them."
      ],
      [
        "        if (!system.members.every((proposer) => outputs.aba({ proposer }))) return []\n",
        ""
      ],
      ["proposals.length < chosen.length", "!system.isQuorum(proposals.map((it) => it.proposer))"]
    ],
    explanation:
      "A node replies as soon as it has a quorum of chosen proposals. Other agreements can " +
      "choose further proposals, and nodes see them decide in different orders, so a node must " +
      "wait for every agreement."
  }
]

/** Bugs that papers contain or warn about. The menu lists only the buggy versions. */
export const FROM_PAPERS: ReadonlyArray<Example> = [
  {
    name: "fast-paxos",
    title: "Fast Paxos (Lamport, 2006)",
    files: fromPaper("fastPaxos.ts", "fastPaxos.test.ts", "singleValue.ts"),
    bug: [["round === 0 ? system.all : system.quorum", "system.quorum"]],
    explanation:
      "A simple majority decides the fast round, so a later leader cannot determine which value " +
      "was chosen. With three nodes, a fast quorum must contain all three."
  },
  {
    name: "epaxos",
    title: "EPaxos ballots (Sutra, 2020)",
    files: fromPaper("fastPaxos.ts", "twoLeaders.test.ts", "singleValue.ts"),
    bug: [
      [
        "const { proposal } = state",
        "const proposal = state.proposal && { ...state.proposal, round: state.round }"
      ]
    ],
    explanation:
      "A node reports the last ballot that it joined instead of the ballot in which it accepted " +
      "the value. A new leader can then prefer a stale value to the chosen one."
  },
  {
    name: "raft",
    title: "Raft (Ongaro and Ousterhout, 2014)",
    files: fromPaper("raft.ts", "raft.test.ts", "singleValue.ts"),
    bug: [["entry.round < round", "entry.round > round"]],
    explanation:
      "A leader commits an entry from an earlier term because a majority stores it, but a later " +
      "leader can still overwrite that entry (Figure 8 of the Raft paper)."
  },
  {
    name: "zyzzyva",
    title: "Zyzzyva (Abraham et al., 2017)",
    files: fromPaper("zyzzyva.ts", "zyzzyva.test.ts", "singleValue.ts"),
    bug: [["newest([...certified, ...accepted])", "newest(certified) ?? newest(accepted)"]],
    explanation:
      "A new primary prefers a commit certificate from an old view to a value that was " +
      "committed on the fast path in a later view. It must use the evidence from the highest " +
      "view."
  },
  {
    name: "two-phase-commit",
    title: "Two-phase commit (Bernstein et al., 1987)",
    files: fromPaper("twoPhaseCommit.ts", "twoPhaseCommit.test.ts", "transaction.ts"),
    bug: [
      ["state: (): {", "volatile: (): {"],
      ["persist,", "update,"],
      ["persist.", "update."]
    ],
    explanation:
      "The coordinator does not persist its decision, so it can make the opposite decision " +
      "after a restart."
  },
  {
    name: "three-phase-commit",
    title: "Three-phase commit (Bernstein et al., 1987)",
    files: fromPaper("threePhaseCommit.ts", "threePhaseCommit.test.ts", "transaction.ts"),
    bug: [
      [
        "timeout: () => []",
        "timeout: ({ state: { committed }, self, forward }) =>\n" +
          "        forward.decide({ committed }, { to: self })"
      ]
    ],
    explanation:
      "A node decides on its own after a timeout. That is safe only in a synchronous network: " +
      "if messages are merely delayed, one node can abort while another commits."
  },
  {
    name: "lock",
    title: "Mutual exclusion (Ricart and Agrawala, 1981)",
    files: fromPaper("lock.ts", "lock.test.ts"),
    bug: [["asked < time || (asked === time && self < author)", "asked < time"]],
    explanation:
      "Two nodes whose requests have the same timestamp grant each other permission. Node IDs " +
      "must break the tie."
  },
  {
    name: "lease",
    title: "Leases (Gray and Cheriton, 1989)",
    files: fromPaper("lease.ts", "lease.test.ts"),
    bug: [["number < state.number", "number > state.number"]],
    explanation:
      "Node 1 accepts a write from the holder of an expired lease after it has granted a new " +
      "lease. It must reject writes that carry a stale fencing token."
  },
  {
    name: "atomic-broadcast",
    title: "Atomic broadcast (Birman and Joseph, 1987)",
    files: fromPaper("atomicBroadcast.ts", "atomicBroadcast.test.ts"),
    bug: [["a.time - b.time || (a.text < b.text ? -1 : 1)", "a.time - b.time"]],
    explanation:
      "Messages with equal timestamps stay in arrival order, which differs between nodes. The " +
      "sort needs a deterministic tiebreaker."
  },
  {
    name: "totality",
    title: "Broadcast totality (Cachin et al., 2011)",
    files: broadcast("modelCheck.test.ts"),
    bug: [
      ["      oneCorrect: ({ votes, forward }) => forward.ready({ text: votes.value }),\n", ""]
    ],
    explanation:
      "The amplification step is missing: a node must send ready once it has received f + 1 " +
      "ready messages. Without that step, the Byzantine node can make only some of the correct " +
      "nodes deliver."
  }
]

/** Returns an example's files, with the paths that they would have in a standalone project. */
export const getExampleFiles = (
  { name, files, bug }: Example,
  version: Version,
  read: (path: string) => string
): Files => {
  const injectBug = (text: string): string =>
    bug.reduce((changed, [correct, buggy]) => {
      if (!changed.includes(correct))
        throw new Error(`failed to inject the bug of ${name}: missing "${correct}" in ${files[0]}`)
      return changed.replaceAll(correct, buggy)
    }, text)
  return Object.fromEntries(
    files.map((path, i) => {
      const text = read(path)
        .replaceAll('"../../gen/', '"./gen/')
        .replaceAll(/"\.\/(agreement|avid|validity)\.ts"/g, '"quorate/blocks"')
      const inProject = path.replace(/^(examples|apps)\/[^/]+\//, "")
      return [inProject, i === 0 && version === "buggy" ? injectBug(text) : text]
    })
  )
}
