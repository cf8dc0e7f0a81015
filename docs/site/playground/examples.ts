/** The protocols of the playground. Each is an example of this repository, with one mistake. */

/** Texts by the names of their files. */
export type Files = { readonly [name: string]: string }

export interface Example {
  /** Stands in the address of the page. */
  readonly name: string
  readonly title: string
  /** Paths in the repository. The first file is the protocol. */
  readonly files: ReadonlyArray<string>
  /** The mistake replaces these texts of the first file: each right one by the wrong one. */
  readonly mistake: ReadonlyArray<readonly [right: string, wrong: string]>
  /** This text explains the mistake to people who give up. */
  readonly solution: string
}

const toExamplePaths = (folder: string, ...names: ReadonlyArray<string>): ReadonlyArray<string> =>
  names.map((name) => `examples/${folder}/${name}`)

const broadcast = (...tests: ReadonlyArray<string>) =>
  toExamplePaths("reliable-broadcast", "bracha.ts", "proto/rb/v1/broadcast.proto", ...tests)

const fromPaper = (protocol: string, ...others: ReadonlyArray<string>) =>
  toExamplePaths("mistakes", protocol, "proto/mistakes/v1/mistakes.proto", ...others)

/** The playground has these in their right form, too. */
export const PROTOCOLS: ReadonlyArray<Example> = [
  {
    name: "broadcast",
    title: "Reliable broadcast",
    files: broadcast("bracha.test.ts", "modelCheck.test.ts"),
    mistake: [
      [
        ",\n      quorum: ({ votes, reply }) => reply({ text: votes.value })\n    }",
        "\n    },\n    each: ({ message, reply }) => reply({ text: message.text })"
      ]
    ],
    solution: "A node replies upon one message, which may be that of the node that lies."
  },
  {
    name: "paxos",
    title: "Paxos",
    files: toExamplePaths(
      "single-decree",
      "decree.ts",
      "proto/decree/v1/decree.proto",
      "decree.test.ts",
      "modelCheck.test.ts"
    ),
    mistake: [
      ["last?.text ?? calls.oldest?.message.text", "calls.oldest?.message.text ?? last?.text"]
    ],
    solution: "A node prefers the text of its own client to one that may have been chosen."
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
    mistake: [["register.update(found)", "register.query({})"]],
    solution: "A read does not store what it has found, so a later read can miss it."
  },
  {
    name: "ben-or",
    title: "Ben-Or",
    files: toExamplePaths("ben-or", "benOr.ts", "proto/benor/v1/benor.proto", "benOr.test.ts"),
    mistake: [["if (!votes.for(yes).agreed(system.quorum))", "if (votes.for(yes).count === 0)"]],
    solution: "A node answers upon one proposal. Others may not have heard it, and toss coins."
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
    mistake: [["votes.matching.flatMap(", "votes.matching.slice(0, 1).flatMap("]],
    solution: "A new leader reads one promise only. Another one may show what was chosen."
  },
  {
    name: "pbft",
    title: "PBFT, the normal case",
    files: [
      "apps/pbft/normalCase.ts",
      "proto/pbft/v1/normal.proto",
      "apps/pbft/normalCase.test.ts"
    ],
    mistake: [
      [
        "agreed: ({ votes, apply }) => apply(votes.value)",
        "each: ({ message, apply }) => apply(message)"
      ]
    ],
    solution: "A node runs a call upon one commit, which may be that of the node that lies."
  }
]

/** Papers have made these mistakes, or warn of them. */
export const FROM_PAPERS: ReadonlyArray<Example> = [
  {
    name: "fast-paxos",
    title: "Fast Paxos (Lamport, 2006)",
    files: fromPaper("fastPaxos.ts", "fastPaxos.test.ts", "singleValue.ts"),
    mistake: [["round === 0 ? system.all : system.quorum", "system.quorum"]],
    solution:
      "A majority decides the fast round. Then a later majority cannot tell which text was chosen."
  },
  {
    name: "epaxos",
    title: "Rounds of EPaxos (Sutra, 2020)",
    files: fromPaper("fastPaxos.ts", "twoLeaders.test.ts", "singleValue.ts"),
    mistake: [
      [
        "const { proposal } = state",
        "const proposal = state.proposal && { ...state.proposal, round: state.round }"
      ]
    ],
    solution: "A node shows the last round that it has joined, not that in which it has accepted."
  },
  {
    name: "raft",
    title: "Raft (Ongaro, Ousterhout, 2014)",
    files: fromPaper("raft.ts", "raft.test.ts", "singleValue.ts"),
    mistake: [["entry.round < round", "entry.round > round"]],
    solution: "A leader commits an entry of an earlier term because a majority has it (figure 8)."
  },
  {
    name: "zyzzyva",
    title: "Zyzzyva (Abraham et al., 2017)",
    files: fromPaper("zyzzyva.ts", "zyzzyva.test.ts", "singleValue.ts"),
    mistake: [["newest([...certified, ...accepted])", "newest(certified) ?? newest(accepted)"]],
    solution: "A new primary prefers an old certificate to what all have accepted since."
  },
  {
    name: "two-phases",
    title: "Two-phase commit (Bernstein et al., 1987)",
    files: fromPaper("twoPhaseCommit.ts", "twoPhaseCommit.test.ts", "transaction.ts"),
    mistake: [
      ["state: (): {", "volatile: (): {"],
      ["    evolve: (state, { committed }) => void (state.committed = committed),\n", ""],
      ["persist,", "update,"],
      ["persist(outcome)", "update.committed(outcome.committed)"]
    ],
    solution: "The coordinator does not log its decision, so it decides again after a restart."
  },
  {
    name: "three-phases",
    title: "Three-phase commit (Bernstein et al., 1987)",
    files: fromPaper("threePhaseCommit.ts", "threePhaseCommit.test.ts", "transaction.ts"),
    mistake: [
      [
        "patience: ({ wait }) => wait",
        "patience: ({ state: { committed }, self, forward }) =>\n" +
          "        forward.decide({ committed }, { to: self })"
      ]
    ],
    solution: "A node that hears nothing decides alone. But the messages may only be late."
  },
  {
    name: "lock",
    title: "A lock (Ricart, Agrawala, 1981)",
    files: fromPaper("lock.ts", "lock.test.ts"),
    mistake: [["asked < time || (asked === time && self < author)", "asked < time"]],
    solution: "Two nodes that ask at the same time allow each other. Their ids must decide."
  },
  {
    name: "lease",
    title: "Leases (Gray, Cheriton, 1989)",
    files: fromPaper("lease.ts", "lease.test.ts"),
    mistake: [["number < state.number", "number > state.number"]],
    solution: "Node 1 takes the write of a holder whose lease has ended."
  },
  {
    name: "atomic-broadcast",
    title: "Atomic broadcast (Birman, Joseph, 1987)",
    files: fromPaper("atomicBroadcast.ts", "atomicBroadcast.test.ts"),
    mistake: [["a.time - b.time || (a.text < b.text ? -1 : 1)", "a.time - b.time"]],
    solution: "Texts with equal times stay as they came, and that differs from node to node."
  },
  {
    name: "totality",
    title: "Totality of a broadcast (Cachin et al., 2011)",
    files: broadcast("modelCheck.test.ts"),
    mistake: [
      ["      oneCorrect: ({ votes, forward }) => forward.ready({ text: votes.value }),\n", ""]
    ],
    solution:
      "No node joins in when others are ready. So the node that lies can help some, and not all."
  }
]

/** Returns the files of an example, as they are named in a project of their own. */
export const getExampleFiles = (
  { name, files, mistake }: Example,
  form: "right" | "wrong",
  read: (path: string) => string
): Files => {
  const plant = (text: string): string =>
    mistake.reduce((changed, [right, wrong]) => {
      if (!changed.includes(right)) throw new Error(`${name}: ${files[0]} has no "${right}"`)
      return changed.replaceAll(right, wrong)
    }, text)
  return Object.fromEntries(
    files.map((path, i) => {
      const text = read(path).replaceAll('"../../gen/', '"./gen/')
      const inProject = path.replace(/^(examples|apps)\/[^/]+\//, "")
      return [inProject, i === 0 && form === "wrong" ? plant(text) : text]
    })
  )
}
