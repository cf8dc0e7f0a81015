/** A handshake of two hosts with a man in the middle. */
import {
  type AcceptorOptions,
  type DialerOptions,
  type Handshake,
  type HandshakeStep,
  type LinkSession,
  makeAcceptorHandshake,
  makeDialerHandshake
} from "../../src/link/security/handshake.ts"
import { nodeCrypto } from "../../src/platform-node/keys/nodeCrypto.ts"
import { makeSigner } from "../../src/platform-node/keys/nodeKeys.ts"
import type { HandshakeParts } from "../../src/wire/linkHello.ts"

export const alice = makeSigner()
export const bob = makeSigner()
export const eve = makeSigner()

export const makeDialer = (options?: Partial<DialerOptions>): Handshake =>
  makeDialerHandshake({
    crypto: nodeCrypto,
    signer: alice,
    security: "encrypted",
    expectedKey: bob.publicKey,
    ...options
  })

export const makeAcceptor = (options?: Partial<AcceptorOptions>): Handshake =>
  makeAcceptorHandshake({
    crypto: nodeCrypto,
    signer: bob,
    securityLevels: ["encrypted"],
    allow: () => undefined,
    ...options
  })

/** Called for each step of the handshake. The man in the middle may change its messages. */
export type Tamper = (parts: HandshakeParts, place: number) => HandshakeParts

export interface HandshakeOutcome {
  readonly dialer: LinkSession | undefined
  readonly acceptor: LinkSession | undefined
  /** Codes of both sides' refusals. */
  readonly rejected: ReadonlyArray<string>
}

/** Runs a handshake until both sides are done or one refuses. */
export const runHandshake = (
  dialer: Handshake,
  acceptor: Handshake,
  tamper: Tamper = (parts) => parts
): HandshakeOutcome => {
  const sessions: [LinkSession | undefined, LinkSession | undefined] = [undefined, undefined]
  const rejected: Array<string> = []
  let parts = dialer.start()
  for (let place = 0; parts !== undefined; place++) {
    const taker = (place + 1) % 2
    const step: HandshakeStep = (taker === 0 ? dialer : acceptor).receive(tamper(parts, place))
    if ("rejected" in step) {
      rejected.push(step.rejected.code)
      break
    }
    if (step.session !== undefined) sessions[taker] = step.session
    parts = step.send
  }
  return { dialer: sessions[0], acceptor: sessions[1], rejected }
}

/** The messages of an undisturbed handshake, in order. */
export const recordHandshake = (
  dialer: Handshake,
  acceptor: Handshake
): ReadonlyArray<HandshakeParts> => {
  const parts: Array<HandshakeParts> = []
  runHandshake(dialer, acceptor, (one) => {
    parts.push(one)
    return one
  })
  return parts
}

/** Changes the messages of one step of the handshake. */
export const tamperAt =
  (place: number, change: (parts: HandshakeParts) => HandshakeParts): Tamper =>
  (parts, here) =>
    here === place ? change(parts) : parts
