import { Code, ConnectError } from "@connectrpc/connect"
import { StateMachine, Table } from "quorate"
import { Names } from "./gen/names/v1/names_pb.ts"

export const names = StateMachine.make(Names, {
  initial: () => ({ entries: new Table<{ owner: string; address: string }>() }),
  writes: {
    bind: ({ entries }, { name, address }, { clientKey }) => {
      if (!/^[a-z0-9-]{1,63}$/.test(name))
        throw new ConnectError("name must have 1 to 63 of a-z, 0-9 and -", Code.InvalidArgument)
      if (address.length > 255)
        throw new ConnectError("address is too long (limit: 255 characters)", Code.InvalidArgument)
      const owner = Buffer.from(clientKey).toString("hex")
      if ((entries.get(name)?.owner ?? owner) !== owner)
        throw new ConnectError(`"${name}" belongs to another client`, Code.PermissionDenied)
      entries.set(name, { owner, address })
      return { name, address }
    }
  },
  reads: {
    resolve: ({ entries }, { name }) => ({ name, address: entries.get(name)?.address ?? "" })
  }
})
