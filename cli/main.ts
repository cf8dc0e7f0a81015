#!/usr/bin/env node
/** The entry point of `quorate`. */
import { QUORATE } from "./quorate.ts"
import { runCli } from "./shared/run.ts"

runCli(QUORATE)
