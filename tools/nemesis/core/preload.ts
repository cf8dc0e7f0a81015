/**
 * Runs in each replica before its program: sends its connections through the proxies, and plants a
 * bug if the nemesis is told to. So group files have the true addresses, as members that join need,
 * and the program is that of production.
 */
import { Socket } from "node:net"
import { LIMITS } from "../../../src/base/limits.ts"
import { applyMutant } from "../kv/mutants.ts"

export interface PreloadOptions {
  readonly routes: { readonly [port: number]: number }
  readonly bug: string | undefined
}

const { routes, bug }: PreloadOptions = JSON.parse(process.env["NEMESIS"]!)

const { connect } = Socket.prototype
Socket.prototype.connect = function (this: Socket, ...args: ReadonlyArray<any>) {
  // Node.js passes its own functions' arguments on as an array.
  const [options] = Array.isArray(args[0]) ? args[0] : args
  options.port = routes[options.port] ?? options.port
  return Reflect.apply(connect, this, args)
} as typeof connect

// Only a few epochs may run at once, and members are replaced one after the other.
Object.assign(LIMITS, { epochLingerMs: 2_000 })
if (bug !== undefined) await applyMutant(bug)
