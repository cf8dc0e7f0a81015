/** Verifies a certificate as a third party would, using only the group file and the bytes. */
import { fromBinary } from "@bufbuild/protobuf"
import { Effect } from "effect"
import { Group, Proof } from "quorate"
import { CertificateSchema } from "quorate/gen/quorate/v1/proof_pb.js"
import { NodeGroup } from "quorate/platform-node"

/** @param method The phase of the certificate's votes, as "package.Service/Method". */
export const verifyCertificate = (groupFile: string, bytes: Uint8Array, method: string) =>
  Effect.gen(function* () {
    const group = yield* Group
    const certificate = yield* Effect.try(() => fromBinary(CertificateSchema, bytes))
    return Proof.verifyCertificate(group, certificate, { verify: NodeGroup.verify, method })
  }).pipe(Effect.provide(NodeGroup.layerFile(groupFile)))
