/**
 * Routes the traffic that arrives at a host's address.
 *
 * One host can serve nodes of several groups. During a membership change, it also runs a separate
 * node for each epoch of a group. Incoming links, which all groups share, go to the host's link
 * pool. Unary calls and health checks go to the node of the matching group and epoch.
 */
import type { DescService } from "@bufbuild/protobuf"
import type { Connection, ConnectionEvents, UnaryEndpoints } from "../../base/ports.ts"
import type { Group } from "../../group/Group.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import {
  type HostServices,
  makeUnaryError,
  type UnaryCall,
  type UnaryError,
  type UnaryPeer,
  type UnaryReply
} from "../transport/Transport.ts"
import type { Host } from "./host.ts"

/** The services that one node provides at its host's address. */
export interface ReplicaServices
  extends Pick<HostServices, "services" | "unary">,
    Required<Pick<HostServices, "checkUnary" | "peer">> {
  /** Whether gRPC server reflection lists the services. False if clients must authenticate. */
  readonly allowsReflection: boolean
  /** Returns true if the node can serve calls. */
  readonly isReady: () => boolean
  /** The name, epoch and addresses of the node's group. */
  readonly group: Pick<Group["Service"], "name" | "epoch"> &
    Partial<Pick<Group["Service"], "addresses">>
}

export class CallRouter implements HostServices {
  services: ReadonlyArray<DescService> = []
  reflectedServices: ReadonlyArray<DescService> = []
  private readonly host: Host
  private readonly nodes = new Set<ReplicaServices>()

  constructor(host: Host) {
    this.host = host
  }

  /** Adds a node. Returns a function that removes it. */
  add(node: ReplicaServices): () => void {
    this.nodes.add(node)
    this.refreshServices()
    return () => {
      this.nodes.delete(node)
      this.refreshServices()
    }
  }

  readonly accept = (connection: Connection): ConnectionEvents => this.host.accept(connection)
  readonly onProtocolError = (remote: string, problem: string): void =>
    this.host.onProtocolError(remote, problem)

  readonly getAddresses = (): ReadonlyArray<string> =>
    [...this.nodes].flatMap(({ group }) => [...(group.addresses?.values() ?? [])])

  readonly peer = (endpoints: UnaryEndpoints): UnaryPeer | Goodbye =>
    this.findByName(endpoints.group)?.peer(endpoints) ?? UNKNOWN_GROUP

  readonly checkUnary = (method: string): UnaryError | undefined => {
    const node = this.route({ method })
    return "code" in node ? node : node.checkUnary(method)
  }

  readonly unary = (call: UnaryCall, done: (reply: UnaryReply) => void) => {
    const node = this.route(call)
    if (!("code" in node)) return node.unary(call, done)
    done(node)
    return () => {}
  }

  /**
   * Routes a call by its service, because a unary call does not name a group. The call fails if
   * several groups on this host provide that service.
   */
  private route(call: Pick<UnaryCall, "method" | "stream">): ReplicaServices | UnaryError {
    const service = call.method.slice(0, call.method.lastIndexOf("/"))
    const running = this.findByService(service)
    const [name, otherName] = new Set(running.map(({ group }) => group.name))
    const node = selectEpoch(running)
    if (node !== undefined && otherName === undefined) return node
    const ambiguity =
      `groups "${name}" and "${otherName}" both serve it; use a ` +
      "Quorate client to select the group"
    const detail = `cannot route ${call.method}`
    const reason = node === undefined ? "this host does not serve that service" : ambiguity
    // A stream starts only on a service that is being served, so its node has stopped since then.
    const code = node === undefined && call.stream !== undefined ? "unavailable" : "unimplemented"
    return makeUnaryError(code, `${detail}: ${reason}`)
  }

  readonly isReady = (service: string): boolean | undefined => {
    const running = service === "" ? [...this.nodes] : this.findByService(service)
    if (running.length === 0) return service === "" ? false : undefined
    const groups = Map.groupBy(running, ({ group }) => group.name)
    return [...groups.values()].every((epochs) => selectEpoch(epochs)?.isReady())
  }

  private findByService(service: string): ReadonlyArray<ReplicaServices> {
    return [...this.nodes].filter(({ services }) =>
      services.some(({ typeName }) => typeName === service)
    )
  }
  private findByName(name: string): ReplicaServices | undefined {
    return selectEpoch([...this.nodes].filter(({ group }) => group.name === name))
  }
  private refreshServices(): void {
    const nodes = [...this.nodes]
    this.services = listServices(nodes)
    this.reflectedServices = listServices(nodes.filter(({ allowsReflection }) => allowsReflection))
  }
}

/** Returns the distinct services that the nodes provide. */
const listServices = (nodes: ReadonlyArray<ReplicaServices>): ReadonlyArray<DescService> => {
  const all = nodes.flatMap(({ services }) => services)
  return [...new Map(all.map((service) => [service.typeName, service])).values()]
}

/** Selects the newest epoch, which serves all unary calls. */
const selectEpoch = (nodes: ReadonlyArray<ReplicaServices>): ReplicaServices | undefined =>
  nodes.toSorted((a, b) => b.group.epoch - a.group.epoch)[0]

const UNKNOWN_GROUP: Goodbye = {
  code: "wrong_group",
  detail: "unknown group; check the address in the group file"
}
