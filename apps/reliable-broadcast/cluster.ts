/** Runs a node that environment variables configure. See docs/operations/clusters.md. */
import { Layer } from "effect"
import { Cluster, runMain } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { Bracha } from "./bracha.ts"

const definition = { name: "broadcast", faults: "byzantine", durable: false } as const
Cluster.layer(Replica.layer(Bracha), definition).pipe(Layer.launch, runMain)
