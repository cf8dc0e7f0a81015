// Builds the runner of the Connect conformance suite into the tmp directory, and prints its path.
// Go verifies the sources against go.sum, and does nothing if the runner is up to date. This file
// is plain JavaScript without dependencies, so that it can run before `npm ci`.
import { execFileSync } from "node:child_process"
import { fileURLToPath } from "node:url"

const PACKAGE = "connectrpc.com/conformance/cmd/connectconformance"
const runner = fileURLToPath(new URL("../../../tmp/bin/connectconformance", import.meta.url))

// Building the runner takes far longer than running it, so these settings favor a fast build.
const flags = ["-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w", "-buildvcs=false"]
execFileSync("go", ["build", ...flags, "-o", runner, PACKAGE], {
  cwd: new URL(".", import.meta.url),
  env: { ...process.env, CGO_ENABLED: "0", GOGC: "800" },
  stdio: "inherit"
})
process.stdout.write(`${runner}\n`)
