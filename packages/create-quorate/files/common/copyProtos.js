// Buf reads only files inside the project, but a workspace may install quorate elsewhere.
import { cpSync, rmSync } from "node:fs"

const source = new URL("proto", import.meta.resolve("quorate/package.json"))
const target = new URL("node_modules/.quorate-proto", import.meta.url)
rmSync(target, { recursive: true, force: true })
cpSync(source, target, { recursive: true })
