import { Proof, type QuorumSystem, sha256 } from "quorate"
import { Vcbc } from "../../gen/vcbc/v1/vcbc_quorate.ts"
import { acceptAll } from "./validity.ts"

/** Upper bounds on the bytes that a certificate and each of its votes add to a value. */
const [CERTIFICATE_BYTES, VOTE_BYTES] = [128, 336]

const isEqual = (a: Uint8Array, b: Uint8Array): boolean =>
  a.length === b.length && a.every((byte, i) => byte === b[i])

/**
 * Returns true if the certificate proves that an instance of {@link VcbcNode} can output `data`. To
 * check which instance, pass the certificate through `proofOf` first.
 */
export const isVcbcProof = (
  data: Uint8Array,
  certificate: Proof.Verified<Proof.Certificate> | undefined,
  system: QuorumSystem
): boolean => {
  const echo = certificate && Proof.agreed(Vcbc, "echo", certificate, system, system.quorum)
  return echo !== undefined && isEqual(echo.message.digest, sha256(data))
}

/**
 * Verifiable consistent broadcast. No two correct nodes output different values, and all output the
 * input of a correct sender. A Byzantine sender can leave some without an output, but each output
 * has a certificate with which it convinces any node; see {@link isVcbcProof}. It takes three
 * message delays and a linear number of messages. The other nodes need no input. Its parameters
 * are:
 * - `sender`: the node that broadcasts, by default the member with the lowest ID.
 * - `valueBytesMax`: the size of the largest value, by default as much as fits in an output.
 * - `accepts`: whether this node may vouch for a value, by default for any.
 *
 * @source Cachin, Kursawe, Petzold and Shoup, Secure and efficient asynchronous broadcast
 * protocols, CRYPTO 2001, section 3.2
 */
export const VcbcNode = Vcbc.protocol(
  {
    requires: { faults: "byzantine" },
    parameters: ({ system, bodyBytesMax }) => ({
      sender: system.member(0),
      valueBytesMax: bodyBytesMax - CERTIFICATE_BYTES - system.size * VOTE_BYTES,
      accepts: acceptAll
    })
  },
  {
    broadcast: ({ message, self, parameters: { sender, valueBytesMax }, forward, fail, wait }) => {
      if (message.data.length > valueBytesMax)
        return fail("invalid_argument", `value is too large (limit: ${valueBytesMax} bytes)`)
      return self === sender ? forward.send(message) : wait
    },
    send: {
      isValid: ({ message, author, parameters: { sender, valueBytesMax } }) =>
        author === sender && message.data.length <= valueBytesMax,
      each: ({ message: { data }, author, parameters, verifier, forward, ignore }) =>
        parameters.accepts(data, { verifier })
          ? forward.echo({ digest: sha256(data) }, { to: author })
          : ignore("invalid value")
    },
    echo: {
      agreed: ({ votes, self, parameters, forward }) =>
        self === parameters.sender ? forward.final({ certificate: votes.certificate }) : []
    },
    final: {
      isValid: ({ author, parameters }) => author === parameters.sender,
      each: ({ message: { certificate }, call, system, seen, reply, ignore, wait }) => {
        const data = seen("send").message?.data
        if (data === undefined) return wait
        const isOwn = certificate?.index === call.index && isEqual(certificate.lane, call.session)
        return isOwn && isVcbcProof(data, certificate, system)
          ? reply({ data, certificate })
          : ignore("invalid certificate")
      }
    }
  }
)
