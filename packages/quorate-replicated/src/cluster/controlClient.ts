/** The parts of Connect that the control plane and remote clients load on first use. */
import type { DescService } from "@bufbuild/protobuf"
import { type Client, createClient } from "@connectrpc/connect"
import { makeRpcTransport } from "../../../../src/platform-node/http2/controlTransport.ts"
import type { DialTls } from "../../../../src/platform-node/http2/tls.ts"

export {
  mayRequireTls,
  openRpcConnection
} from "../../../../src/platform-node/http2/controlTransport.ts"
export { createClient }

/** Creates a client of `service` on the replica at `host:port`. */
export const makeControlClient = <S extends DescService>(
  service: S,
  address: string,
  tls: DialTls | undefined
): Client<S> => createClient(service, makeRpcTransport(address, tls))
