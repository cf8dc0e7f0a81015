import { expect, it } from "vitest"
import { runCommand } from "../support/cli.ts"

it.each(["localhost", "127.0.0.1:99999", "[::1:7100", "http://127.0.0.1:7100"])(
  "quorate-replicated bootstrap rejects the invalid address %s with a usage error",
  async (address) => {
    const { code, stderr } = await runCommand(["bootstrap", "--nodes", address])
    expect(stderr).toContain(`invalid address "${address}"`)
    expect(code).toBe(2)
  }
)
