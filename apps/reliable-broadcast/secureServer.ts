/** Runs a node that has `"tls": true` in the group file, and terminates TLS in this process. */
import { Layer } from "effect"
import { NodeGroup, runMain } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { Bracha } from "./bracha.ts"

const Member = NodeGroup.layerMember("group.json", Number(process.argv[2]), {
  listenTls: { cert: "node.pem", key: "node.key", clientCa: "ca.pem" },
  tls: { ca: "ca.pem", cert: "node.pem", key: "node.key" }
})
Layer.launch(Replica.layer(Bracha).pipe(Layer.provide(Member))).pipe(runMain)
