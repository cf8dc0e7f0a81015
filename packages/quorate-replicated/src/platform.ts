/**
 * Everything through which a replica reaches the network, the file system and the environment.
 *
 * `start()` takes the platform as an internal option, so that the simulator can run the production
 * code on a simulated machine. A replica must perform no I/O outside these ports, apart from TLS
 * files and the metrics port, which the simulator does not enable. Timers, clocks and randomness
 * need no port, because the simulator intercepts their globals.
 */
import {
  type Disk,
  type HostPorts,
  type LiveTls,
  nodeHostPorts,
  openDirectory
} from "quorate/internal"
import { type ControlPlane, makeHttpControlPlane } from "./cluster/controlPlane.ts"
import { loadTracer } from "./openTelemetry.ts"
import type { CommandGuard } from "./versions.ts"

export interface Platform extends HostPorts {
  /** Opens a data directory without locking it, and creates the directory if it is missing. */
  readonly openDirectory: (path: string) => Disk
  readonly controlPlane: (tls: LiveTls | undefined) => ControlPlane
  readonly environment: NodeJS.ProcessEnv
  /** Replaces the CPU limit on commands, which depends on real time. */
  readonly guard?: CommandGuard
  /** Loads the OpenTelemetry API. A simulated replica has no tracer. */
  readonly loadTracer?: typeof loadTracer
}

export const makeNodePlatform = (): Platform => ({
  ...nodeHostPorts,
  openDirectory,
  controlPlane: makeHttpControlPlane,
  environment: process.env,
  loadTracer
})
