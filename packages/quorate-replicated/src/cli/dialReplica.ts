/** The address at which a command reaches a replica. */
import { UsageError } from "../internal/cli.ts"

export const ENDPOINT_HELP = 'The HOST:PORT of any replica, as it appears in the "nodes" option'

/** @throws UsageError unless `address` is a valid `host:port` */
export const checkAddress = (address: string): void => {
  if (!/^[^\s/]+:\d+$/.test(address) || !URL.canParse(`http://${address}`))
    throw new UsageError(`invalid address "${address}": expected the HOST:PORT of a replica`)
}
