/**
 * Runs in a process before its program, and redirects its connections to the fault proxies. Group
 * files can therefore hold the real addresses, as joining members require, and the program is
 * unmodified.
 */
import { Socket } from "node:net"

/** The proxies' ports, by the ports of their targets. */
const routes: { readonly [port: number]: number } = JSON.parse(process.env["NEMESIS_ROUTES"]!)

const { connect } = Socket.prototype
Socket.prototype.connect = function (this: Socket, ...args: ReadonlyArray<any>) {
  // Functions inside Node.js pass their normalized arguments as an array.
  const [options] = Array.isArray(args[0]) ? args[0] : args
  options.port = routes[options.port] ?? options.port
  return Reflect.apply(connect, this, args)
} as typeof connect
