/** Runs one worker. Usage: node server.ts ID */
import { Layer } from "effect"
import { Telemetry } from "quorate"
import { NodeGroup, runMain } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { AllReduce } from "./gen/allreduce/v1/allreduce_pb.ts"
import { MODEL } from "./model.ts"
import { makeWorker } from "./worker.ts"

// A standard gRPC or Connect client receives a quorum's most advanced status, and its mean loss.
const withStatus = Replica.combine(makeWorker(MODEL), AllReduce.method.getStatus, (replies) =>
  replies.map(({ message }) => message).reduce((a, b) => (b.step > a.step ? b : a))
)
const worker = Replica.combine(withStatus, AllReduce.method.compute, (replies) => ({
  loss: replies.reduce((sum, { message }) => sum + message.loss, 0) / replies.length
}))
const Server = Replica.layer(worker).pipe(
  Layer.provide(NodeGroup.layerMember("group.json", Number(process.argv[2]))),
  Layer.provide(Telemetry.layerMetrics(new Telemetry.Metrics()))
)
Layer.launch(Server).pipe(runMain)
