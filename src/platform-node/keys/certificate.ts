/**
 * Wraps a host's Ed25519 key in a self-signed X.509 certificate, because TLS in Node.js supports no
 * raw public keys. Peers read only the key, so every other field is a constant.
 *
 * @source RFC 5280, section 4.1; RFC 8410
 */
import type { Signer } from "../../base/ports.ts"

const ED25519 = "300506032b6570"
/** CN=quorate */
const NAME = "30123110300e06035504030c0771756f72617465"
/** From 1970 to 9999, which means that there is no expiration date. */
const VALIDITY = "3020170d3730303130313030303030305a180f39393939313233313233353935395a"
/** A version 1 `TBSCertificate` with serial number 1, up to its public key. */
const BODY_PREFIX = `308180020101${ED25519}${NAME}${VALIDITY}${NAME}302a${ED25519}032100`

const HEADER = "3081cd"
const SIGNATURE_PREFIX = `${ED25519}034100`
const TEMPLATE = new RegExp(`^${HEADER}${BODY_PREFIX}.{64}${SIGNATURE_PREFIX}.{128}$`)

const decodeHex = (text: string): Buffer => Buffer.from(text, "hex")

/** Returns the certificate in PEM format. */
export const makeCertificate = (signer: Signer): string => {
  const body = Buffer.concat([decodeHex(BODY_PREFIX), signer.publicKey])
  const der = Buffer.concat([
    decodeHex(HEADER),
    body,
    decodeHex(SIGNATURE_PREFIX),
    signer.sign(body)
  ])
  return `-----BEGIN CERTIFICATE-----\n${der.toString("base64")}\n-----END CERTIFICATE-----\n`
}

/** Returns true if a DER certificate differs from ours only in its key and its signature. */
export const isHostCertificate = (der: Buffer): boolean => TEMPLATE.test(der.toString("hex"))
