import { readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { expect, it } from "vitest"
import { makeTempDir } from "../../test/support/processes/program.ts"
import { AtomicFileWriter, writeStream } from "./Backup.ts"

it("Backup.writeStream leaves only the old backup if the stream fails", async () => {
  const directory = makeTempDir()
  const file = join(directory, "backup")
  writeFileSync(file, "old")
  function* state(): Generator<Uint8Array> {
    yield Uint8Array.of(1)
    throw new Error("connection lost")
  }
  await expect(writeStream(file, {}, state())).rejects.toThrow("connection lost")
  expect([readdirSync(directory), readFileSync(file, "utf8")]).toEqual([["backup"], "old"])
})

it("AtomicFileWriter.abort closes the file, even if the file has been deleted", () => {
  const directory = makeTempDir()
  const writer = new AtomicFileWriter(join(directory, "backup"))
  for (const name of readdirSync(directory)) rmSync(join(directory, name))
  writer.abort()
  expect(() => writer.write("late")).toThrow("EBADF")
})
