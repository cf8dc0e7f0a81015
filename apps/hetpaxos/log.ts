/** An append-only log of strings, which the `hetpaxos` command replicates. */
import { Code, ConnectError } from "@connectrpc/connect"
import { StateMachine, Table } from "quorate"
import { Log } from "../../gen/hetpaxos/v1/log_pb.ts"

/** The maximum length of an entry, in UTF-16 code units. */
export const ENTRY_LENGTH_MAX = 4_096
/** The number of recent entries that nodes retain, which amounts to at most 48 MiB. */
const ENTRIES_MAX = 4_096

export const log = StateMachine.make(Log, {
  // `texts` holds the retained entries, keyed by position.
  initial: () => ({ length: 0, texts: new Table<string>() }),
  writes: {
    append: (state, { text = "" }) => {
      if (text.length > ENTRY_LENGTH_MAX) {
        const problem = `entry is too long: ${text.length} characters (limit: ${ENTRY_LENGTH_MAX})`
        throw new ConnectError(problem, Code.InvalidArgument)
      }
      const position = ++state.length
      state.texts.set(`${position}`, text)
      state.texts.delete(`${position - ENTRIES_MAX}`)
      return { position }
    }
  },
  reads: {
    get: ({ length, texts }, { position }) =>
      position > length ? undefined : { position, text: texts.get(`${position}`) }
  }
})
