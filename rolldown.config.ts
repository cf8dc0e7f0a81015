/** Bundles `quorate` and `quorate-kv` for the npm package. */
import { makeCliOptions } from "./tools/lib/bundle.ts"

export default makeCliOptions(
  { quorate: "cli/main.ts", "quorate-kv": "apps/paxos/kv/cli/main.ts" },
  "dist/bin"
)
