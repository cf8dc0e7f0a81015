#!/usr/bin/env node
import { QUORATE } from "./quorate.ts"
/** The entry point of `quorate`. */
import { runCli } from "./shared/run.ts"

runCli(QUORATE)
