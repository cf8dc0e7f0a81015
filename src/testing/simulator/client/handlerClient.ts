/** The client through which a simulated node's handlers call their own group. */
import { mark } from "../../../base/coverageMark.ts"
import type { CallPort } from "../../../client/callTypes.ts"
import type { MethodSpec } from "../../../server/engine/types/protocol.ts"
import type { UserCode } from "../time/userCode.ts"
import type { SimClient } from "./simClient.ts"

/** @param connect creates the client on first use, because few handlers make calls */
export const makeHandlerPort = (
  methods: ReadonlyArray<MethodSpec>,
  userCode: UserCode,
  connect: () => SimClient
): CallPort & { readonly kill: () => void } => {
  let client: SimClient | undefined
  const getClient = (): SimClient => (client ??= connect())
  return {
    get system() {
      return getClient().system
    },
    nodes: () => getClient().nodes(),
    start: (spec) => {
      mark("feature: nested calls")
      const method = methods.find(({ fullName }) => fullName === spec.name)!
      const bound = { ...spec, done: userCode.bind(spec.done) }
      return getClient().call(bound, { method, consistent: true, mustComplete: false })
    },
    kill: () => client?.kill()
  }
}
