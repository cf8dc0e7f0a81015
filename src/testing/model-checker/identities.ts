/**
 * Creates keys and client sessions deterministically, so that every search sees the same bytes.
 *
 * A session and an index identify a call. When a simulation run is replayed, its calls already have
 * sessions, which are only registered.
 */

import { LIMITS } from "../../base/limits.ts"
import { Memory } from "../../base/memory.ts"
import type { NodeId } from "../../base/NodeId.ts"
import { Prng } from "../../base/prng.ts"
import type { ClientKey } from "../../client/clientKey.ts"
import type { QuorumSystem } from "../../quorum/QuorumSystem.ts"
import type { Sign } from "../../server/engine/handlers/method.ts"
import type { ProtocolSpec } from "../../server/engine/types/protocol.ts"
import { indexMethods } from "../../server/signing/batchSigner.ts"
import { BatchVerifier } from "../../server/signing/batchVerifier.ts"
import { type LaneKey, makeSessionKey } from "../../wire/messages/laneKey.ts"
import type { CallKind, PhaseMessage, Request } from "../../wire/messages/message.ts"
import type { ProofVerifier } from "../../wire/messages/signedMessage.ts"
import { encodePhasePreimage } from "../../wire/signedBytes.ts"
import { SentRequests } from "../invariants/checkValidity.ts"
import { SimProofs } from "../simulator/replica/simProofs.ts"
import type { ProcessId } from "./automaton.ts"

const OPENED_MS = 1_000

export class Identities {
  readonly requests: SentRequests
  private readonly proofs: SimProofs | undefined
  private readonly keys = new Map<ProcessId, ClientKey>()
  private readonly sessions = new Map<string, LaneKey>()
  private readonly owners = new Map<LaneKey, ProcessId>()
  /** The numbers and names of a simulation run's calls, by session and index. */
  private readonly calls = new Map<string, { readonly number: number; readonly name: string }>()

  /** @param seed determines the values of common coins */
  constructor(spec: ProtocolSpec, { members, model }: QuorumSystem, seed?: number) {
    this.proofs = SimProofs.of(spec, members, seed)
    this.requests = new SentRequests(spec, model)
  }

  /** Returns the group's signature of a message in a threshold-signed phase. */
  signAsGroup(message: PhaseMessage): Uint8Array {
    return this.proofs!.signAsGroup(message)
  }

  /** Returns a node's signing function, or `undefined` if the protocol uses no signatures. */
  getSigner(author: NodeId): Sign | undefined {
    if (this.proofs === undefined) return undefined
    const { scope, signer } = this.proofs.makeKeyring(author, () => {})
    return (message) => signer.sign(encodePhasePreimage(scope, { ...message, author }))
  }

  /** Returns the function with which a node's handlers verify the proofs that they decode. */
  getVerifier(spec: ProtocolSpec, self: NodeId, system: QuorumSystem): ProofVerifier | undefined {
    const keyring = this.proofs?.makeMemberKeyring(self, system, () => {})
    if (keyring === undefined) return undefined
    // The clients of a replayed simulation run are not listed here.
    const options = { keyring: { ...keyring, isListed: undefined }, system, epoch: 1 }
    const methods = indexMethods([spec])
    const unused = { limits: LIMITS, memory: new Memory(0), deliver: () => {} }
    return new BatchVerifier({ ...options, methods, ...unused }).verifySync
  }

  /** Returns the client's session for a kind of call. Multiparty calls have a separate session. */
  getSession(client: ProcessId, call: CallKind): LaneKey {
    const name = `${client} ${call === "multiparty"}`
    const known = this.sessions.get(name)
    if (known !== undefined) return known
    const session =
      this.getKey(client)?.createSession(OPENED_MS) ??
      makeSessionKey(OPENED_MS, new Prng(this.owners.size).bytes(16))
    this.sessions.set(name, session)
    this.owners.set(session, client)
    return session
  }

  isMultiparty(client: ProcessId, session: LaneKey): boolean {
    return this.sessions.get(`${client} true`) === session
  }

  /** Registers a call from a simulation run. */
  registerCall(session: LaneKey, index: number, number: number, name: string): void {
    this.calls.set(`${session}/${index}`, { number, name })
  }

  /** Returns the identifier that a call of a simulated run has in the failure report. */
  getCallName(session: LaneKey, index: number): string | undefined {
    return this.calls.get(`${session}/${index}`)?.name
  }

  /**
   * Identifies the origin of a call. Returns a negative client ID if a client program made the
   * call, and otherwise the call's positive number. The result is 0 for an unknown call.
   */
  getOwner(session: LaneKey, index: number): ProcessId {
    return this.owners.get(session) ?? this.calls.get(`${session}/${index}`)?.number ?? 0
  }

  /** Records a client's request, and signs it if its method requires a signature. */
  signRequest(client: ProcessId, request: Request): Request {
    this.requests.add(request)
    const key = this.getKey(client)
    return key === undefined ? request : (this.proofs!.signRequest(key, request) as Request)
  }

  private getKey(client: ProcessId): ClientKey | undefined {
    if (this.proofs === undefined) return undefined
    const known = this.keys.get(client)
    if (known !== undefined) return known
    const key = this.proofs.makeClientKey(`client ${client}`, new Prng(this.keys.size))
    this.keys.set(client, key)
    return key
  }
}
