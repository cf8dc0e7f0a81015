/** A node of the reliable broadcast in a group with keys. Its arguments are its ID and key file. */
import { Layer } from "effect"
import { NodeGroup, runMain } from "quorate/platform-node"
import { Replica } from "quorate/runtime"
import { DECODING_LIMITS, LIMITS } from "../../../src/base/limits.ts"

// Tests broadcast strings that span many TLS records. Defining a protocol reads this limit.
Object.assign(DECODING_LIMITS, { phaseBytesDefault: LIMITS.bodyBytesMax })
const { Bracha } = await import("../../../apps/reliable-broadcast/bracha.ts")

const [id, key] = process.argv.slice(2)
const member = NodeGroup.layerMember("group.json", Number(id), { key })
runMain(Layer.launch(Layer.provide(Replica.layer(Bracha), member)))
