import type { SignatureShare } from "../base/ports.ts"
import type { Curve } from "./curve.ts"

/** One operation, as plain data that can be sent to the worker thread. */
export type Job =
  | readonly ["sign", keyShare: Uint8Array, digest: Uint8Array]
  | readonly ["verify", key: Uint8Array, digest: Uint8Array, signature: Uint8Array]
  | readonly ["combine", shares: ReadonlyArray<SignatureShare>]

export const runJob = (curve: Curve, job: Job): Uint8Array | boolean => {
  switch (job[0]) {
    case "sign":
      return curve.sign(job[1], job[2])
    case "verify":
      return curve.verify(job[1], job[2], job[3])
    case "combine":
      return curve.combine(job[1])
  }
}
