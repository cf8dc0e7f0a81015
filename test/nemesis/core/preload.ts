/**
 * Runs in a child process before its program, and redirects its connections to the fault proxies.
 *
 * The alternative is to give each node its own group file that lists proxy addresses. That fails
 * when a member joins, because the new member's group file comes from the running group and holds
 * the real addresses. Patching `Socket.connect` needs no change to the files or the program.
 */
import { Socket } from "node:net"

/** Maps the port of each node to the port of the proxy that leads to that node. */
const routes: { readonly [port: number]: number } = JSON.parse(process.env["NEMESIS_ROUTES"]!)

const { connect } = Socket.prototype
Socket.prototype.connect = function (this: Socket, ...args: ReadonlyArray<any>) {
  // Functions inside Node.js pass their normalized arguments as an array.
  const [options] = Array.isArray(args[0]) ? args[0] : args
  options.port = routes[options.port] ?? options.port
  return Reflect.apply(connect, this, args)
} as typeof connect
