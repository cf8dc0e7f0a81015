/** The standard gRPC health service, for probes and load balancers. */
import { setTimeout as pause } from "node:timers/promises"
import { Code, ConnectError, type ServiceImpl } from "@connectrpc/connect"
import {
  Health,
  HealthCheckResponse_ServingStatus as Status
} from "../../../gen/grpc/health/v1/health_pb.ts"
import type { Limits } from "../../base/limits.ts"
import type { HostServices } from "../../runtime/transport/Transport.ts"

/**
 * A service is SERVING while its node can answer calls, and `""` is SERVING while all services on
 * this host are. `grpc.health.v1.Health` itself is always SERVING, so it suits a liveness probe.
 *
 * @source https://github.com/grpc/grpc/blob/master/doc/health-checking.md
 */
export const makeHealthService = (
  host: HostServices,
  { keepAliveMs, healthMs }: Limits
): Pick<ServiceImpl<typeof Health>, "check" | "watch"> => ({
  check: ({ service }) => {
    const status = getServingStatus(host, service)
    if (status !== Status.SERVICE_UNKNOWN) return { status }
    throw new ConnectError("unknown service", Code.NotFound)
  },

  /** Resends the status periodically, to avoid proxy idle timeouts and to detect dead clients. */
  watch: async function* ({ service }, { signal }) {
    let lastSent: Status | undefined
    for (let silentMs = 0; ; silentMs += healthMs) {
      const status = getServingStatus(host, service)
      if (status !== lastSent || silentMs >= keepAliveMs) {
        yield { status }
        lastSent = status
        silentMs = 0
      }
      await pause(healthMs, undefined, { signal }).catch(() => signal.throwIfAborted())
    }
  }
})

const getServingStatus = ({ isReady }: HostServices, service: string): Status => {
  if (service === Health.typeName) return Status.SERVING
  const ready = isReady?.(service)
  if (ready === undefined) return Status.SERVICE_UNKNOWN
  return ready ? Status.SERVING : Status.NOT_SERVING
}
