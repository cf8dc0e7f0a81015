/** Backups of services: their states as they were at one moment. */
import type { About } from "../../../gen/replicated/v1/inspection_pb.ts"
import { Stop } from "../../../src/runtime/platform-node/command.ts"
import { systemErrorText } from "../../../src/runtime/platform-node/files/systemError.ts"

/** What a backup tells about its state. */
export interface Described extends Pick<About, "name" | "version" | "timeMs" | "addresses"> {
  readonly index: number
  readonly stateBytesMax: number
}

/** @throws Stop with the name of the file, where `read` throws */
export const onFile = <A>(file: string, read: () => A): A => {
  try {
    return read()
  } catch (error) {
    throw new Stop(1, `${file}: ${systemErrorText(error)}`)
  }
}
