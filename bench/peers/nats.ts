/** Benchmarks NATS JetStream with the same workload as bench/workloads/bus.ts. */
import { once } from "node:events"
import { join } from "node:path"
import { makeBaselineBench } from "./baselineBench.ts"

export const nats = makeBaselineBench({
  description: "Durable publishing to a NATS JetStream stream (Go)",
  name: "nats",
  serve: async ({ addresses, start, program, directory }) => {
    const routes = addresses.map((it) => `nats://${it.replace("127.0.0.1", "127.0.0.2")}`)
    const servers = addresses.map((address, i) => {
      const routesSelfFirst = [routes[i], ...routes.toSpliced(i, 1)]
      return start(
        ...program,
        "serve",
        join(directory, `nats-${i + 1}`),
        address,
        routesSelfFirst.join()
      )
    })
    await Promise.all(servers.map((server) => once(server.stdout!, "data")))
    return servers
  }
})
