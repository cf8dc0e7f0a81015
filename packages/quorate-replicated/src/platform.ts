/**
 * Everything through which a replica reaches the network, the file system and the environment.
 *
 * `start()` takes the platform as an internal option, so that the simulator can run the production
 * code on a simulated machine. A replica must perform no I/O outside these ports, apart from TLS
 * files and the metrics port, which the simulator does not enable. Timers, clocks and randomness
 * need no port, because the simulator intercepts their globals.
 */
import { type ClusterPorts, nodeClusterPorts } from "./internal/node.ts"
import { loadTracer } from "./openTelemetry.ts"
import type { CommandGuard } from "./versions.ts"

export interface Platform extends ClusterPorts {
  readonly environment: NodeJS.ProcessEnv
  /** Replaces the CPU limit on commands, which depends on real time. */
  readonly guard?: CommandGuard
  /** Loads the OpenTelemetry API. A simulated replica has no tracer. */
  readonly loadTracer?: typeof loadTracer
}

export const makeNodePlatform = (): Platform => ({
  ...nodeClusterPorts,
  environment: process.env,
  loadTracer
})
