/** Runs the link handshake between two hosts, optionally with an on-path attacker. */
import {
  type AcceptorOptions,
  type DialerOptions,
  type Handshake,
  type HandshakeStep,
  type LinkSession,
  makeAcceptorHandshake,
  makeDialerHandshake
} from "../../../src/link/security/handshake.ts"
import { nodeCrypto } from "../../../src/platform-node/keys/nodeCrypto.ts"
import { makeSigner } from "../../../src/platform-node/keys/nodeKeys.ts"
import type { HandshakeParts } from "../../../src/wire/linkHello.ts"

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

/** An on-path attacker, which may modify the message at each step of the handshake. */
export type Tamper = (parts: HandshakeParts, place: number) => HandshakeParts

export interface HandshakeOutcome {
  readonly dialer: LinkSession | undefined
  readonly acceptor: LinkSession | undefined
  /** The error code of the rejection, if either side rejected the handshake. */
  readonly rejected: ReadonlyArray<string>
}

/** Runs a handshake until both sides finish or one side rejects it. */
export const runHandshake = (
  dialer: Handshake,
  acceptor: Handshake,
  tamper: Tamper = (parts) => parts
): HandshakeOutcome => {
  const sessions: [LinkSession | undefined, LinkSession | undefined] = [undefined, undefined]
  const rejected: Array<string> = []
  let parts = dialer.start()
  for (let place = 0; parts !== undefined; place++) {
    const receiver = (place + 1) % 2
    const step: HandshakeStep = (receiver === 0 ? dialer : acceptor).receive(tamper(parts, place))
    if ("rejected" in step) {
      rejected.push(step.rejected.code)
      break
    }
    if (step.session !== undefined) sessions[receiver] = step.session
    parts = step.send
  }
  return { dialer: sessions[0], acceptor: sessions[1], rejected }
}

/** Returns the messages of an unmodified handshake, in order. */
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

/** Returns an attacker that modifies only the message at the given step. */
export const tamperAt =
  (place: number, change: (parts: HandshakeParts) => HandshakeParts): Tamper =>
  (parts, here) =>
    here === place ? change(parts) : parts
