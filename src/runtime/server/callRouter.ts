/** Passes what arrives at a host's address to the node that it is for. */
import type { DescService } from "@bufbuild/protobuf"
import { bytesEqual, NO_BYTES } from "../../base/bytes.ts"
import type { Connection, ConnectionEvents, UnaryEnds } from "../../base/ports.ts"
import type { FetchAnswer } from "../../replica/transfer/offers.ts"
import type { Hello } from "../../wire/channelHello.ts"
import type { Goodbye } from "../../wire/goodbye.ts"
import type { Group } from "../group/Group.ts"
import type {
  FetchCall,
  HostServices,
  UnaryCall,
  UnaryPeer,
  UnaryReply
} from "../transport/Transport.ts"
import type { Host } from "./host.ts"

/** The services of one node at its host's address. */
export interface NodeServices
  extends Pick<HostServices, "services" | "unary" | "greet">,
    Required<Pick<HostServices, "peer" | "fetch">> {
  /** False where only proven clients may call: no plain client learns what the services are. */
  readonly isDescribed: boolean
  readonly isReady: () => boolean
  readonly group: Pick<Group["Service"], "name" | "epoch" | "digest">
  /** False while its epoch is only announced. Absent: the group has one epoch. */
  readonly answers?: () => boolean
}

export class CallRouter implements HostServices {
  services: ReadonlyArray<DescService> = []
  described: ReadonlyArray<DescService> = []
  private readonly host: Host
  private readonly nodes = new Set<NodeServices>()

  constructor(host: Host) {
    this.host = host
  }

  /** Adds a node. Returns a function that removes it. */
  add(node: NodeServices): () => void {
    this.nodes.add(node)
    this.collect()
    return () => {
      this.nodes.delete(node)
      this.collect()
    }
  }

  readonly accept = (connection: Connection): ConnectionEvents => this.host.accept(connection)
  readonly garbage = (remote: string, what: string): void => this.host.garbage(remote, what)

  readonly peer = (ends: UnaryEnds): UnaryPeer | Goodbye =>
    this.named(ends.group)?.peer(ends) ?? UNKNOWN

  readonly greet = (theirs: Hello): Hello | Goodbye =>
    (this.with(theirs.groupDigest) ?? this.named(theirs.group))?.greet(theirs) ?? UNKNOWN

  readonly fetch = (call: FetchCall): FetchAnswer | Goodbye =>
    this.with(call.groupDigest)?.fetch(call) ?? UNKNOWN

  /** A call outside links names its service, not its group: so one group at most may run it. */
  readonly unary = (call: UnaryCall, done: (reply: UnaryReply) => void) => {
    const service = call.method.slice(0, call.method.lastIndexOf("/"))
    const running = this.running(service)
    const [name, otherName] = new Set(running.map(({ group }) => group.name))
    const node = epochFor(call.ids, running)
    if (node !== undefined && otherName === undefined) return node.unary(call, done)
    const groups = `groups "${name}" and "${otherName}" both run it: call over a link`
    const detail = `${call.method} is not a method of one group here`
    const why = node === undefined ? "the host runs no such service" : groups
    done({ body: NO_BYTES, code: "unknown_method", detail: `${detail}: ${why}` })
    return () => {}
  }

  readonly isReady = (service: string): boolean | undefined => {
    const running = service === "" ? [...this.nodes] : this.running(service)
    if (running.length === 0) return service === "" ? false : undefined
    const groups = Map.groupBy(running, ({ group }) => group.name)
    return [...groups.values()].every((epochs) => epochFor(undefined, epochs)?.isReady())
  }

  private running(service: string): ReadonlyArray<NodeServices> {
    return [...this.nodes].filter(({ services }) =>
      services.some(({ typeName }) => typeName === service)
    )
  }
  private with(digest: Uint8Array): NodeServices | undefined {
    return [...this.nodes].find(({ group }) => bytesEqual(group.digest, digest))
  }
  private named(name: string): NodeServices | undefined {
    return [...this.nodes].find(({ group }) => group.name === name)
  }
  private collect(): void {
    const nodes = [...this.nodes]
    this.services = servicesOf(nodes)
    this.described = servicesOf(nodes.filter(({ isDescribed }) => isDescribed))
  }
}

/** The services of the nodes, each once. */
const servicesOf = (nodes: ReadonlyArray<NodeServices>): ReadonlyArray<DescService> => {
  const all = nodes.flatMap(({ services }) => services)
  return [...new Map(all.map((service) => [service.typeName, service])).values()]
}

/**
 * Chooses the epoch of a group for a call outside links: the newest that takes calls. A call that
 * brings its ids goes to the first epoch, which numbered it: another epoch could run it again.
 */
const epochFor = (
  ids: UnaryCall["ids"],
  nodes: ReadonlyArray<NodeServices>
): NodeServices | undefined => {
  const newestFirst = nodes.toSorted((a, b) => b.group.epoch - a.group.epoch)
  if (ids !== undefined && ids !== "oneWay") return newestFirst.at(-1)
  return newestFirst.find(({ answers }) => answers?.() !== false) ?? newestFirst[0]
}

const UNKNOWN: Goodbye = {
  code: "wrong_group",
  detail: "this host has no such group: check the address in the group file"
}
