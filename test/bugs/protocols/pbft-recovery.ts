import { StateMachine } from "quorate"
import { Store } from "../../../gen/pbft/v1/applications_pb.ts"
import { RECOVERY_BOUNDS } from "../../sim/recoveryBounds.ts"
import { replicated } from "../../simulation/pbft/byzantine.ts"
import { defineSuite } from "../bug.ts"

const submit = ["v", "w"].map((value) =>
  StateMachine.encodeCall(Store.method.put, { key: "k", value })
)

export const suite = defineSuite(
  {
    protocol: replicated,
    options: {
      nodes: 4,
      byzantine: 1,
      mayLag: true,
      calls: { submit },
      recovery: RECOVERY_BOUNDS.pbft
    }
  },
  {
    "pbft-client-deposes-primary": {
      summary: "The primary drops a relayed call if its client claims to have acknowledged it",
      source: "Clement et al., 2009, section 2",
      edits: {
        "src/server/engine/calls/calls.ts": [
          [
            "const getOpenCall =",
            "if (index < (sessions.get(session)?.ackedBelow ?? 0)) return\n  const getOpenCall ="
          ]
        ]
      },
      violation: /deposed that correct leader/
    }
  }
)
