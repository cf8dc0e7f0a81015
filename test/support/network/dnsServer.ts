/** A DNS server on the loopback interface that answers SRV queries. It alone knows `TARGET`. */
import { createSocket } from "node:dgram"
import { onTestFinished } from "vitest"

export const TARGET = "node.invalid"

export type SrvRecords = Record<string, ReadonlyArray<readonly [host: string, port: number]>>

/** Serves the current contents of `records` until the test ends. Returns the server's address. */
export const serveSrv = async (records: SrvRecords): Promise<string> => {
  const server = createSocket("udp4")
  server.on("message", (query, from) => server.send(makeResponse(query, records), from.port))
  await new Promise<void>((bound) => server.bind(0, "127.0.0.1", bound))
  onTestFinished(() => void server.close())
  return `127.0.0.1:${server.address().port}`
}

const nameBytes = (name: string): Buffer =>
  Buffer.concat([
    ...name.split(".").map((label) => Buffer.from([label.length, ...Buffer.from(label)])),
    Buffer.from([0])
  ])

/** Builds the response to an SRV query. @source RFC 1035, section 4; RFC 2782 */
const makeResponse = (query: Buffer, records: SrvRecords): Buffer => {
  const end = query.indexOf(0, 12) + 5
  const question = query.subarray(12, end)
  const found = Object.entries(records).find(([name]) =>
    question.subarray(0, -4).equals(nameBytes(name))
  )
  const answers = (found?.[1] ?? []).map(([host, port]) => {
    const target = nameBytes(host)
    const fixed = Buffer.from([0xc0, 12, 0, 33, 0, 1, 0, 0, 0, 60, 0, 0, 0, 0, 0, 0, 0, 0])
    fixed.writeUInt16BE(6 + target.length, 10)
    fixed.writeUInt16BE(port, 16)
    return Buffer.concat([fixed, target])
  })
  const isTarget = question.equals(Buffer.concat([nameBytes(TARGET), Buffer.of(0, 1, 0, 1)]))
  if (isTarget) answers.push(Buffer.of(0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 127, 0, 0, 1))
  const header = Buffer.from([
    query[0]!,
    query[1]!,
    0x81,
    0x80,
    0,
    1,
    0,
    answers.length,
    0,
    0,
    0,
    0
  ])
  if (found === undefined && !isTarget) header[3] = 0x83
  return Buffer.concat([header, question, ...answers])
}
