/** The output and the exit codes of `npm run tool -- linearizability`. */
import { spawnSync } from "node:child_process"
import { readFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { describe, expect, it } from "vitest"
import { ROOT } from "../repository/sources.ts"
import { getProgramArgs } from "../support/processes/program.ts"

const FOLDER = join(ROOT, "src/testing/linearizability/testdata")

const lin = (args: ReadonlyArray<string>, { from = ROOT, cwd = ROOT } = {}) => {
  const command = [...getProgramArgs("test/linearizability/main.ts"), ...args]
  const env = { ...process.env, INIT_CWD: from }
  const { stdout, stderr, status } = spawnSync(process.execPath, command, {
    cwd,
    env,
    encoding: "utf8"
  })
  return { stdout, stderr, status }
}

describe("npm run tool -- linearizability", () => {
  it.each(["etcd", "kv"])("prints one verdict for each %s history", (model) => {
    const known = readFileSync(join(FOLDER, "verdicts.tsv"), "utf8")
      .split("\n")
      .filter((line) => line.startsWith(model))
      .map((line) => line.split("\t") as [string, string])
    const files = known.map(([file]) => join(FOLDER, file))
    const lines = known.map(
      ([, linearizable], at) =>
        `${files[at]} ${linearizable === "true" ? "" : "not-"}linearizable\n`
    )
    const printed = { stdout: lines.join(""), stderr: "", status: 0 }
    expect(lin(["--model", model, ...files])).toEqual(printed)
  })

  it("resolves paths relative to the directory in which npm was invoked", () => {
    const args = ["--model", "kv", "kv/c01-ok.txt"]
    const printed = { stdout: "kv/c01-ok.txt linearizable\n", stderr: "", status: 0 }
    expect(lin(args, { from: FOLDER })).toEqual(printed)
    expect(lin(args, { from: tmpdir(), cwd: FOLDER })).toEqual(printed)
  })

  it("explains violations, and continues after a file that it cannot read", () => {
    const files = ["none", "package.json", "kv/c01-bad.txt"]
    const { stdout, stderr, status } = lin(["--model", "kv", "--explain", ...files], {
      from: FOLDER
    })
    expect(stdout).toBe(`kv/c01-bad.txt not-linearizable
  client 0, 58 to 59 ms: get {key: "7"} → "x 0 0 y"
  No linearization of the history produces this result.
  A linearization of the earlier operations ends with:
    client 0, 2 to 3 ms: get {key: "7"} → ""
    client 0, 36 to 37 ms: append {key: "7", value: "x 0 0 y"} → "x 0 0 y"
    client 0, 54 to 55 ms: append {key: "7", value: "x 0 3 y"} → "x 0 3 y"
  The state is then "x 0 0 yx 0 3 y", so the expected result is "x 0 0 yx 0 3 y".
`)
    expect(stderr).toBe(`linearizability: none: ENOENT: no such file or directory, open 'none'
linearizability: package.json: no operations found: check that --model matches the log format
`)
    expect(status).toBe(2)
  })

  it("rejects invalid arguments with exit code 2", () => {
    const refusal = (...args: ReadonlyArray<string>) => {
      const { stdout, stderr, status } = lin(args)
      expect([stdout, status]).toEqual(["", 2])
      return stderr
    }
    expect(refusal()).toBe(
      "linearizability: missing option --model: expected one of etcd, kv; " +
        "run with --help for usage\n"
    )
    expect(refusal("--model", "x", "a")).toContain('unknown model "x": expected one of etcd, kv;')
    expect(refusal("--model", "etcd", join(FOLDER, "kv/c01-ok.txt"))).toContain(
      "invalid event on line 1: expected the log format"
    )
    expect(refusal("--model", "kv")).toContain("missing argument FILE;")
  })
})
