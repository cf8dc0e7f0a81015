/** Creates certificate authorities (CAs) and short-lived certificates for TLS tests. */
import { generateKeyPairSync } from "node:crypto"
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { isIP } from "node:net"
import { tmpdir } from "node:os"
import { basename, join } from "node:path"
import forge from "node-forge"
import type { GroupConfig } from "../../../src/group/Group.ts"
import type { TransportOptions } from "../../../src/platform-node/http2/connectTransport.ts"

export interface Certificate {
  /** The path of the certificate file. */
  readonly cert: string
  /** The path of the key file. */
  readonly key: string
  /** The contents of the files. */
  readonly pem: { readonly cert: string; readonly key: string }
}

const { pki } = forge
const DAY_MS = 86_400_000
const LOOPBACK = ["127.0.0.1", "localhost"]

const newKeys = () => {
  const { privateKey, publicKey } = generateKeyPairSync("rsa", {
    modulusLength: 2048,
    privateKeyEncoding: { type: "pkcs8", format: "pem" },
    publicKeyEncoding: { type: "spki", format: "pem" }
  })
  return { pem: privateKey, privateKey: pki.privateKeyFromPem(privateKey), publicKey }
}
const commonName = (value: string) => [{ name: "commonName", value }]
const altName = (name: string) => (isIP(name) ? { type: 7, ip: name } : { type: 2, value: name })

/** A certificate authority whose directory is deleted when the process exits. */
class Authority {
  readonly folder = mkdtempSync(join(tmpdir(), "quorate-tls-"))
  readonly file = join(this.folder, "ca.pem")
  readonly pem: string
  private readonly name = basename(this.folder)
  private readonly keys = newKeys()
  private issued = 0

  constructor() {
    process.once("exit", () => rmSync(this.folder, { recursive: true, force: true }))
    this.pem = this.certify(this.name, this.keys.publicKey, 2, [
      { name: "basicConstraints", cA: true, critical: true }
    ])
    writeFileSync(this.file, this.pem)
  }

  /** Issues a certificate for host names and IP addresses. It is expired if `days` is negative. */
  issue(names: ReadonlyArray<string> = LOOPBACK, days = 2): Certificate {
    const id = `c${++this.issued}`
    const keys = newKeys()
    const extensions = [{ name: "subjectAltName", altNames: names.map(altName) }]
    const pem = { cert: this.certify(id, keys.publicKey, days, extensions), key: keys.pem }
    const [cert, key] = [join(this.folder, `${id}.pem`), join(this.folder, `${id}.key`)]
    writeFileSync(cert, pem.cert)
    writeFileSync(key, pem.key, { mode: 0o600 })
    return { cert, key, pem }
  }

  /** Overwrites a certificate's files with a new certificate and key, and returns the contents. */
  renew({ cert, key }: Omit<Certificate, "pem">, days?: number): Certificate["pem"] {
    const { pem } = this.issue(undefined, days)
    writeFileSync(cert, pem.cert)
    writeFileSync(key, pem.key)
    return pem
  }

  private certify(
    subject: string,
    publicKey: string,
    days: number,
    extensions: Array<object>
  ): string {
    const certificate = pki.createCertificate()
    certificate.serialNumber = this.issued.toString(16).padStart(4, "0")
    certificate.publicKey = pki.publicKeyFromPem(publicKey)
    certificate.validity.notBefore = new Date(Date.now() - 2 * DAY_MS)
    certificate.validity.notAfter = new Date(Date.now() + days * DAY_MS)
    certificate.setSubject(commonName(subject))
    certificate.setIssuer(commonName(this.name))
    certificate.setExtensions(extensions)
    certificate.sign(this.keys.privateKey, forge.md.sha256.create())
    return pki.certificateToPem(certificate)
  }
}

export const makeAuthority = (): Authority => new Authority()

let known: { readonly authority: Authority; readonly certificate: Certificate } | undefined
/** Returns a CA and a certificate for 127.0.0.1, which are generated once per process. */
export const getTestCertificate = () => {
  if (known === undefined) {
    const authority = makeAuthority()
    known = { authority, certificate: authority.issue() }
  }
  return known
}

/** Returns mutual TLS options that use the `getTestCertificate` certificate at both ends. */
export const makeTransportTls = (): TransportOptions => {
  const { authority, certificate } = getTestCertificate()
  return {
    dial: { ca: authority.pem, ...certificate.pem },
    listen: { clientCa: authority.pem, ...certificate.pem }
  }
}

/** Sets `"tls": true` on every node in a group file, and returns the nodes. */
export const enableTls = (file: string): GroupConfig["nodes"] => {
  const group: GroupConfig = JSON.parse(readFileSync(file, "utf8"))
  const nodes = group.nodes.map((node) => ({ ...node, tls: true }))
  writeFileSync(file, JSON.stringify({ ...group, nodes }))
  return nodes
}
