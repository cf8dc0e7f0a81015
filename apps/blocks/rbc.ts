import { Rbc } from "../../gen/rbc/v1/rbc_quorate.ts"

/** A phase's default `max_bytes`, less the tag and length that precede the value. */
const VALUE_BYTES_MAX = 65_532

/**
 * Reliable broadcast of up to 65,532 bytes. If one correct node outputs a value, all do, and it is
 * the sender's input if the sender is correct. The other nodes need no input. The parameter
 * `sender` is by default the member with the lowest ID. For larger values, use {@link AvidNode}.
 *
 * @source Bracha, Asynchronous Byzantine agreement protocols, Information and Computation, 1987
 */
export const RbcNode = Rbc.protocol(
  { parameters: ({ system }) => ({ sender: system.member(0) }) },
  {
    broadcast: ({ message, self, parameters, forward, fail, wait }) => {
      if (message.data.length > VALUE_BYTES_MAX)
        return fail("invalid_argument", `value is too large (limit: ${VALUE_BYTES_MAX} bytes)`)
      return self === parameters.sender ? forward.send(message) : wait
    },
    send: {
      isValid: ({ author, parameters }) => author === parameters.sender,
      each: ({ message, forward }) => forward.echo(message)
    },
    echo: { agreed: ({ votes, forward }) => forward.ready(votes.value) },
    ready: {
      agreed: {
        oneCorrect: ({ votes, forward }) => forward.ready(votes.value),
        quorum: ({ votes, reply }) => reply(votes.value)
      }
    }
  }
)
