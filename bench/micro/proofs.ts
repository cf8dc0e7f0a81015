/**
 * Measures the cost of signatures. An operation is one phase message that is signed and then
 * verified by one receiver. Two strategies are interleaved, so that machine load affects both
 * equally: one signature per Merkle batch, verified on the thread pool as on a real node, and one
 * signature per message on the main thread.
 *
 * A second part compares signed and unsigned reliable broadcast among four in-process nodes.
 */
import { LatencyHistogram } from "#internal/platform-node"
import { makeSigner, nodeVerifier, verify } from "../../src/platform-node/keys/nodeKeys.ts"
import { isSameJob } from "../../src/server/signing/verifiedCache.ts"
import { buildMerkleBatch, toRootJob } from "../../src/wire/merkleBatch.ts"
import { encodePhasePreimage, type SigningScope } from "../../src/wire/signedBytes.ts"
import type { LocalBench, Measurement, Settings } from "../harness/types.ts"
import { readOwnUsage } from "../harness/usage.ts"
import { SignedBroadcast } from "./signedBroadcast.ts"

export const proofs: LocalBench = {
  kind: "local",
  description: "Ed25519 cost: batched (--inflight), unbatched, and in reliable broadcast",
  transports: ["http2"],
  nodes: 1,
  inflight: 64,
  payloadBytes: 16,
  run: (settings) => run(settings)
}

const scope: SigningScope = { digest: new Uint8Array(32).fill(1), epoch: 0 }
const signer = makeSigner()

/** Accumulates wall time, this thread's CPU time and the process's CPU time, in microseconds. */
class Stopwatch {
  wallUs = 0
  threadUs = 0
  cpuUs = 0
  private startMs = 0
  private startCpuUs = 0
  private start = process.threadCpuUsage()

  /** Yields to the event loop first, so that `node:crypto` frees earlier jobs before timing. */
  async begin(): Promise<void> {
    await new Promise((resolve) => setTimeout(resolve, 1))
    this.start = process.threadCpuUsage()
    this.startCpuUs = readOwnUsage().cpuUs
    this.startMs = performance.now()
  }
  end(): void {
    this.wallUs += (performance.now() - this.startMs) * 1000
    const { user, system } = process.threadCpuUsage(this.start)
    this.threadUs += user + system
    this.cpuUs += readOwnUsage().cpuUs - this.startCpuUs
  }
  clear(): void {
    this.wallUs = this.threadUs = this.cpuUs = 0
  }
}

const run = async (settings: Settings): Promise<Measurement> => {
  await new SignatureBench(settings).runFor(settings.warmupSeconds)
  const signatures = new SignatureBench(settings)
  const cpu = readOwnUsage().cpuUs
  await signatures.runFor(settings.seconds)
  const measured = signatures.measured(readOwnUsage().cpuUs - cpu)
  const broadcasts = new BroadcastBench(settings)
  await broadcasts.runFor(settings.seconds)
  const errors = measured.errors + broadcasts.errors
  return { ...measured, errors, extraMetrics: { ...measured.extraMetrics, ...broadcasts.costs() } }
}

/** The number of unsigned broadcasts per signed one, so that both run for a similar time. */
const UNSIGNED_PER_SIGNED = 8

class BroadcastBench {
  private readonly plain: SignedBroadcast
  private readonly signed: SignedBroadcast
  private readonly inflight: number
  private readonly spent = { plain: new Stopwatch(), signed: new Stopwatch() }
  private blocks = 0

  constructor({ inflight, payloadBytes }: Settings) {
    this.inflight = inflight
    this.plain = new SignedBroadcast(false, payloadBytes)
    this.signed = new SignedBroadcast(true, payloadBytes)
  }

  get errors(): number {
    return this.plain.errors + this.signed.errors
  }

  async runFor(seconds: number): Promise<void> {
    await this.block()
    for (const clock of Object.values(this.spent)) clock.clear()
    const endMs = performance.now() + seconds * 1000
    this.blocks = 0
    do await this.block()
    while (performance.now() < endMs)
    this.plain.close()
    this.signed.close()
  }

  costs(): NonNullable<Measurement["extraMetrics"]> {
    const { plain, signed } = this.spent
    const count = this.blocks * this.inflight
    const perBroadcast = (us: number): number => Math.round((us / count) * 10) / 10
    return {
      broadcastCpuUs: perBroadcast(plain.cpuUs / UNSIGNED_PER_SIGNED),
      broadcastMainUs: perBroadcast(plain.threadUs / UNSIGNED_PER_SIGNED),
      signedBroadcastCpuUs: perBroadcast(signed.cpuUs),
      signedBroadcastMainUs: perBroadcast(signed.threadUs)
    }
  }

  private async block(): Promise<void> {
    const { plain, signed, spent, inflight } = this
    await spent.plain.begin()
    await plain.run(inflight * UNSIGNED_PER_SIGNED, inflight)
    spent.plain.end()
    await spent.signed.begin()
    await signed.run(inflight, inflight)
    spent.signed.end()
    this.blocks++
  }
}

class SignatureBench {
  private readonly count: number
  private readonly bodies: ReadonlyArray<Uint8Array>
  private readonly sign = new Stopwatch()
  private readonly check = new Stopwatch()
  private readonly signOneByOne = new Stopwatch()
  private readonly checkOneByOne = new Stopwatch()
  private readonly durations = new LatencyHistogram()
  private index = 0
  private messages = 0
  private beforeUs = 0
  private errors = 0

  constructor({ inflight, payloadBytes }: Settings) {
    this.count = inflight
    this.bodies = Array.from({ length: inflight }, () => new Uint8Array(payloadBytes))
  }

  async runFor(seconds: number): Promise<void> {
    const endMs = performance.now() + seconds * 1000
    do await this.block()
    while (performance.now() < endMs)
  }

  measured(cpuUs: number): Measurement {
    const { messages, errors, sign, check, signOneByOne, checkOneByOne } = this
    const perMessage = (us: number): number => Math.round((us / messages) * 10) / 10
    return {
      operations: messages,
      errors,
      elapsedUs: sign.wallUs + check.wallUs,
      ...this.durations.latencies(),
      // Each message was processed twice: once in a batch and once individually.
      cpuUs: { client: 0, nodes: cpuUs / 2 },
      rssBytes: readOwnUsage().rssBytes,
      extraMetrics: {
        signUs: perMessage(sign.wallUs),
        signMainUs: perMessage(sign.threadUs),
        verifyUs: perMessage(check.wallUs),
        verifyMainUs: perMessage(check.threadUs),
        oneByOneSignUs: perMessage(signOneByOne.wallUs),
        oneByOneVerifyUs: perMessage(checkOneByOne.wallUs)
      }
    }
  }

  private async block(): Promise<void> {
    const { count, sign, check, signOneByOne, checkOneByOne } = this
    await sign.begin()
    const messages = this.preimages()
    const tree = buildMerkleBatch(messages)
    const signatures = tree.signatures(signer.sign(tree.root))
    sign.end()
    const key = signer.publicKey
    await check.begin()
    const [root, ...others] = messages.map((message, i) =>
      toRootJob({ key, message, signature: signatures[i]! })
    )
    const valid = await new Promise<ReadonlyArray<boolean>>((resolve) =>
      nodeVerifier.verify([root!], resolve)
    )
    check.end()
    if (!valid[0]! || !others.every((other) => isSameJob(other, root!))) this.errors++
    await signOneByOne.begin()
    const individualSignatures = this.preimages().map(signer.sign)
    signOneByOne.end()
    await checkOneByOne.begin()
    for (const [i, message] of this.preimages().entries()) {
      if (!verify(key, message, individualSignatures[i]!)) this.errors++
    }
    checkOneByOne.end()
    this.index += count
    this.messages += count
    const wallUs = sign.wallUs + check.wallUs
    this.durations.add(((wallUs - this.beforeUs) / count) * 1000)
    this.beforeUs = wallUs
  }

  private preimages(): ReadonlyArray<Uint8Array> {
    return this.bodies.map((body, i) =>
      encodePhasePreimage(scope, {
        lane: "slots",
        index: this.index + i + 1,
        method: 1,
        round: 0,
        author: 1,
        body
      })
    )
  }
}
