import { expect, it } from "vitest"
import { execute } from "../../../test/support/processes/program.ts"

it("multicastDns names the package to install when multicast-dns is missing", async () => {
  const program = `import { registerHooks } from "node:module"
    import * as Effect from "effect/Effect"
    registerHooks({ resolve: (name, _, next) => next(name.replace("multicast-dns", "missing")) })
    const { NodeGroup } = await import("quorate/platform-node")
    const open = Effect.scoped(NodeGroup.multicastDns().open({}))
    console.log(String(await Effect.runPromise(Effect.flip(open))))`
  const printed = await execute(process.execPath, ["--conditions=quorate-source", "-e", program])
  expect(printed).toMatch(/GroupConfigError.*npm install multicast-dns/)
})
