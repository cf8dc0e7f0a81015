/**
 * Compares the code size of protocols written with Quorate and with other libraries. Comments,
 * blank lines, tests and generated files are not counted.
 */
import { execFileSync } from "node:child_process"
import { mkdtempSync, readFileSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { formatMarkdownTable } from "../harness/report.ts"

interface Program {
  readonly protocol: string
  readonly by: string
  /** The GitHub repository, as `owner/name`. Defaults to this repository. */
  readonly repository?: string
  /** Git pathspecs that select the files to count. */
  readonly files: ReadonlyArray<string>
}
const CODE = /\.(ts|go|java|rs|proto)$/
/** Excludes tests, generated code, tracing, and the log storage that other projects bundle. */
const NOT_COUNTED = /(\.pb|_test|_string|state_trace\w*|^storage)\.go$|\.test\.ts$/
const THESIS = "aleksander-vedvik/Master"

/** Each entry covers the protocol's logic and messages, but not its transport or storage. */
const PROGRAMS: ReadonlyArray<Program> = [
  {
    protocol: "Reliable broadcast",
    by: "Quorate",
    files: ["examples/reliable-broadcast/bracha.ts", "examples/reliable-broadcast/proto"]
  },
  {
    protocol: "",
    by: "Vedvik's thesis, using Gorums",
    repository: THESIS,
    files: ["example/reliablebroadcast/server", "example/reliablebroadcast/proto"]
  },
  {
    protocol: "One Paxos phase with a fixed leader",
    by: "Quorate",
    files: ["examples/counter/simple.ts", "examples/counter/proto/counter/v1/simple.proto"]
  },
  {
    protocol: "",
    by: "Gorums quorum call",
    files: ["bench/peers/gorums/paxos/replica.go", "bench/peers/gorums/paxos/paxos.proto"]
  },
  {
    protocol: "PBFT normal case",
    by: "Quorate",
    files: ["apps/pbft/normalCase.ts", "proto/pbft/v1/normal.proto"]
  },
  {
    protocol: "",
    by: "Vedvik's thesis, using Gorums",
    repository: THESIS,
    files: ["src/pbft.gorums/server", "src/pbft.gorums/protos"]
  },
  {
    protocol: "",
    by: "Vedvik's thesis, using gRPC",
    repository: THESIS,
    files: ["src/pbft.plain/server", "src/pbft.plain/config", "src/pbft.plain/protos"]
  },
  {
    protocol: "PBFT with view changes and checkpoints",
    by: "Quorate",
    files: [
      "apps/pbft/ordering.ts",
      "apps/pbft/checkpoints.ts",
      "apps/pbft/viewChange.ts",
      "apps/pbft/proofs.ts",
      "apps/pbft/state.ts",
      "apps/pbft/protocol.ts",
      "apps/pbft/throughputMonitor.ts",
      "apps/pbft/viewTimer.ts",
      "proto/pbft/v1/pbft.proto"
    ]
  },
  {
    protocol: "",
    by: "BFT-SMaRt",
    repository: "bft-smart/library",
    files: [
      "src/main/java/bftsmart/consensus",
      "src/main/java/bftsmart/tom/core",
      "src/main/java/bftsmart/tom/leaderchange"
    ]
  },
  {
    protocol: "Replicated log with elections and membership changes",
    by: "Quorate: Multi-Paxos",
    files: [
      "apps/paxos/paxos.ts",
      "apps/paxos/election.ts",
      "apps/paxos/proposing.ts",
      "apps/paxos/lease.ts",
      "apps/paxos/state.ts",
      "apps/membership.ts",
      "apps/paxos/protocol.ts",
      "proto/paxos/v1/paxos.proto",
      "proto/paxos/v1/members.proto"
    ]
  },
  {
    protocol: "",
    by: "etcd: Raft",
    repository: "etcd-io/raft",
    files: [":(glob)*.go", "quorum", "tracker", "confchange", "raftpb"]
  },
  {
    protocol: "Heterogeneous Paxos",
    by: "Quorate",
    files: [
      "apps/hetpaxos/definitions.ts",
      "apps/hetpaxos/dag.ts",
      "apps/hetpaxos/slot.ts",
      "apps/hetpaxos/protocol.ts",
      "apps/hetpaxos/ballots.ts",
      "apps/hetpaxos/checkpoints.ts",
      "apps/hetpaxos/progress.ts",
      "apps/hetpaxos/state.ts",
      "apps/hetpaxos/sets.ts",
      "apps/hetpaxos/learnerGraph.ts",
      "apps/hetpaxos/groupGraph.ts",
      "proto/hetpaxos"
    ]
  },
  {
    protocol: "",
    by: "Reference implementation in Rust",
    repository: "isheff/het_paxos_ref",
    files: ["src", "proto"]
  }
]

/** The components of the library that protocols build on, and what each is needed for. */
const LIBRARY: ReadonlyArray<readonly [part: string, need: string, ...files: Array<string>]> = [
  [
    "Voting, quorums, retransmission and deduplication",
    "Every protocol",
    "src/server/engine",
    "src/server/membership",
    ":(glob)src/server/*.ts",
    "src/quorum",
    "src/client",
    "src/state",
    "src/base"
  ],
  ["Connections between nodes", "Every protocol; gRPC provides a part", "src/link", "src/wire"],
  [
    "Write-ahead log and state transfer",
    "Protocols that recover from crashes",
    "src/server/wal",
    "src/server/transfer"
  ],
  ["Signatures and certificates", "Byzantine protocols", "src/server/signing"],
  [
    "Typed services, servers and clients",
    "Every protocol; gRPC or Gorums provides most",
    "src/runtime",
    "src/platform-node",
    "packages/protoc-gen-quorate/src"
  ],
  ["Metrics, traces and diagrams", "Monitoring and debugging", "src/telemetry", "packages/viewer"],
  ["Simulator and checkers", "Testing", "src/testing"]
]

const STRINGS = `"(?:\\\\.|[^"\\\\])*"|\`[^\`]*\`|'(?:\\\\.[^']*|[^'\\\\])'`
const COMMENTS = new RegExp(`(${STRINGS})|//.*|/\\*[^]*?\\*/`, "g")
const TOKENS = new RegExp(`${STRINGS}|\\w+|[^\\w\\s]`, "g")

interface Size {
  readonly lines: number
  readonly tokens: number
}

const measureText = (text: string): Size => {
  const code = text.replace(COMMENTS, (_, string: string | undefined) => string ?? "")
  return {
    lines: code.split("\n").filter((line) => line.trim() !== "").length,
    tokens: code.match(TOKENS)?.length ?? 0
  }
}

const measureFiles = (cwd: string, { files }: Pick<Program, "files">): Size => {
  const listed = execFileSync("git", ["ls-files", ...files], { cwd, encoding: "utf8" }).split("\n")
  const counted = listed.filter((file) => CODE.test(file) && !NOT_COUNTED.test(file))
  const texts = counted.map((file) => readFileSync(join(cwd, file), "utf8"))
  return measureText(texts.join("\n"))
}

export const countLines = (files: ReadonlyArray<string>): number =>
  measureFiles(".", { files }).lines

const formatNumber = (value: number): string => value.toLocaleString("en-US")

export const formatLibraryTable = (): string =>
  formatMarkdownTable([
    ["Component", "Lines", "Needed for"],
    ...LIBRARY.map(([part, need, ...files]) => [
      part,
      formatNumber(measureFiles(".", { files }).lines),
      need
    ])
  ])

/**
 * Clones the other projects and returns the comparison as a Markdown table.
 *
 * @throws if a repository cannot be cloned
 */
export const formatSizeTable = (): string => {
  const folder = mkdtempSync(join(tmpdir(), "quorate-size-"))
  const clone = (repository: string): string => {
    const into = join(folder, repository)
    const url = `https://github.com/${repository}`
    execFileSync("git", ["clone", "-q", "--depth", "1", url, into], { stdio: "inherit" })
    return into
  }
  try {
    const repositories = new Set(PROGRAMS.flatMap(({ repository }) => repository ?? []))
    const clones = new Map([...repositories].map((one) => [one, clone(one)]))
    const linkOf = (repository: string): string => {
      const cwd = clones.get(repository)!
      const commit = execFileSync("git", ["rev-parse", "HEAD"], { cwd, encoding: "utf8" }).trim()
      return `https://github.com/${repository}/tree/${commit}`
    }
    const rows = PROGRAMS.map((program) => {
      const { protocol, by, repository } = program
      const { lines, tokens } = measureFiles(repository ? clones.get(repository)! : ".", program)
      const label = by.startsWith("Quorate") ? `**${by}**` : by
      const name = repository ? `[${by}](${linkOf(repository)})` : label
      return [protocol, name, formatNumber(lines), formatNumber(tokens)]
    })
    return formatMarkdownTable([["Protocol", "Implementation", "Lines", "Tokens"], ...rows])
  } finally {
    rmSync(folder, { recursive: true })
  }
}
