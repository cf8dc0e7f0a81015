/**
 * A Byzantine fault-tolerant group whose nodes run the protocol's real command-line program, each
 * in a separate process.
 *
 * A Heterogeneous Paxos group can define learners: parties that each have their own quorums and
 * their own assumptions about which nodes may fail. This class derives from those definitions which
 * nodes may crash or turn Byzantine, so that a fault never exceeds what the group must tolerate.
 */
import { join } from "node:path"
import * as Layer from "effect/Layer"
import type { GroupConfig, QuorumRule } from "quorate"
import { NodeGroup } from "quorate/platform-node"
import type { Session } from "../core/clients.ts"
import { Network } from "../core/network.ts"
import { makeSourceCommand, Process, spawnCommand } from "../core/process.ts"
import type { Run } from "../core/run.ts"
import { Target } from "../core/target.ts"
import type { Protocol, Status } from "./protocols.ts"

/**
 * The name of the fault that kills every node outside one learner's quorums. It applies only to a
 * group in which some learner's quorums leave out a node.
 */
export const KILL_OTHER_LEARNERS = "kill-other-learners"

const isSatisfied = ({ needed, of }: QuorumRule, isUp: (id: number) => boolean): boolean =>
  of.filter((part) => (typeof part === "number" ? isUp(part) : isSatisfied(part, isUp))).length >=
  needed

const mentions = ({ of }: QuorumRule, id: number): boolean =>
  of.some((part) => (typeof part === "number" ? part === id : mentions(part, id)))

export class Cluster extends Target {
  readonly network: Network
  /** The clients' handles for running operations, in the order in which the clients connected. */
  readonly sessions: Array<Session<unknown>> = []

  private readonly protocol: Protocol
  private readonly config: GroupConfig
  private attacks = 0

  private constructor(run: Run, protocol: Protocol, config: GroupConfig, network: Network) {
    super(run)
    this.protocol = protocol
    this.config = config
    this.network = network
    this.nodes = config.nodes.map(({ id }) => {
      const command = () => this.commandOf(id)
      return new Process(run, { id, command, env: network.envOf(id), ipc: true, failOnExit: true })
    })
  }

  /** Generates the keys and the group file, and starts the nodes. */
  static async start(run: Run, protocol: Protocol, config: GroupConfig): Promise<Cluster> {
    const network = await Network.open(run, config.nodes.length)
    const nodes = config.nodes.map(({ id }) => ({ id, address: network.addresses[id - 1] }))
    const template = run.writeJson("template.json", { ...config, nodes })
    const keygen = ["keygen", "--from", template, "--out", join(run.dir, "keys")]
    await spawnCommand(run, makeSourceCommand("cli/main.ts", ...keygen)).succeeded()
    const cluster = new Cluster(run, protocol, config, network)
    await Promise.all(cluster.nodes.map((node) => node.start()))
    return cluster
  }

  /** The nodes whose crash leaves every learner with a quorum. */
  override get mayCrash(): ReadonlyArray<Process> {
    const quorums = Object.values(this.config.learners ?? {}).map(({ quorum }) => quorum)
    return this.nodes.filter(({ id }) => quorums.every((q) => isSatisfied(q, (n) => n !== id)))
  }

  /** The nodes that can be Byzantine without violating any learner's assumptions. */
  get mayBeByzantine(): ReadonlyArray<Process> {
    const { agree = [] } = this.config
    return this.mayCrash.filter(({ id }) =>
      agree.every((edge) => isSatisfied(edge.while, (n) => n !== id))
    )
  }

  /** The learners whose quorums leave out some node. */
  get independentLearners(): ReadonlyArray<string> {
    const learners = Object.keys(this.config.learners ?? {})
    return learners.filter((learner) => this.notNeededBy(learner).length > 0)
  }

  notNeededBy(learner: string): ReadonlyArray<Process> {
    return this.nodes.filter(({ id }) => !mentions(this.config.learners![learner]!.quorum, id))
  }

  connect(client: number): Session<unknown> {
    const { clients } = this.run
    const options = this.config.learners ? { learner: clients.learnerOf(client) } : {}
    const group = NodeGroup.layerFile(this.keyPath("group.json"), options)
    const session = clients.connect(client, Layer.provide(this.protocol.client, group) as never)
    this.sessions.push(session)
    return session
  }

  /** Starts a node as an attacker, and returns the attack. The attacks are used in rotation. */
  async startAttacker(node: Process): Promise<string> {
    const { attacks } = this.protocol
    const attack = attacks[this.attacks++ % attacks.length]!
    await node.start(this.commandOf(node.id, attack))
    return attack
  }

  /**
   * Keeps a fault in effect until the clients have made progress. If the fault ended on a timer, a
   * group that had stalled under the fault would resume afterward, and the run would pass.
   */
  override async hold(): Promise<void> {
    await this.run.clients.waitForProgress()
    await super.hold()
  }

  /**
   * Waits for all nodes to catch up. A lagging node cannot vote, so a fault on a second node would
   * leave more nodes unavailable than the group tolerates.
   */
  override async settle(): Promise<void> {
    await this.run.clients.waitForProgress()
    const applied = async () => (await this.statuses()).map((status) => status.applied)
    const slot = Math.max(...(await applied()))
    await this.run.until(`all nodes to apply slot ${slot}`, async () =>
      (await applied()).every((index) => index >= slot)
    )
    await super.settle()
  }

  override canInject(fault: string): boolean {
    return fault !== KILL_OTHER_LEARNERS || this.independentLearners.length > 0
  }

  protected override async reportedLeaders(): Promise<ReadonlyArray<number>> {
    return (await this.statuses()).map(({ primary }) => primary)
  }

  private async statuses(): Promise<ReadonlyArray<Status>> {
    const { status } = this.protocol
    if (status === undefined) return []
    return Promise.all(this.nodes.map(({ id }) => this.sessions[0]!(status(id))))
  }

  private keyPath(name: string): string {
    return join(this.run.dir, "keys", name)
  }

  private commandOf(id: number, attack?: string): ReadonlyArray<string> {
    const command = this.protocol.command(this.keyPath("group.json"), attack)
    return [...command, "--id", `${id}`, "--data-dir", this.keyPath(`data-${id}`)]
  }
}
