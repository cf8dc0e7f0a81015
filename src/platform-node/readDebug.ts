/** Fetches the debug page of a node, given its metrics address: `host:port`, or a local port. */
export const readDebug = async (at: string): Promise<string> => {
  const address = /^\d+$/.test(at) ? `127.0.0.1:${at}` : at
  const response = await fetch(`http://${address}/debug`).catch(() => {
    const hint = "give the address that the node has for its metrics"
    throw new Error(`nobody answers at ${address}; ${hint}`)
  })
  const text = await response.text()
  if (response.ok) return text
  throw new Error(`${address}: ${text.trim()}`)
}
