/** Runs one worker. Usage: node server.ts ID */
import { Layer } from "effect"
import { Telemetry } from "quorate"
import { NodeGroup, runMain } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { MODEL } from "./model.ts"
import { makeWorker } from "./worker.ts"

const Server = Replica.layer(makeWorker(MODEL)).pipe(
  Layer.provide(NodeGroup.layerMember("group.json", Number(process.argv[2]))),
  Layer.provide(Telemetry.layerMetrics(new Telemetry.Metrics()))
)
Layer.launch(Server).pipe(runMain)
