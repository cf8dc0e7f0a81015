#!/usr/bin/env node
/** The entry point of `quorate`. */
import { runCli } from "../lib/run.ts"
import { QUORATE } from "./quorate.ts"

runCli(QUORATE)
