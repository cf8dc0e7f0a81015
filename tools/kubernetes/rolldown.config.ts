/** Bundles the programs of examples/deploy/Dockerfile with their dependencies. */
import { makeCliOptions } from "../lib/bundle.ts"

export default makeCliOptions(
  {
    quorate: "cli/main.ts",
    "quorate-kv": "apps/paxos/kv/cli/main.ts",
    pbft: "apps/pbft/cli/main.ts"
  },
  "dist/image"
)
