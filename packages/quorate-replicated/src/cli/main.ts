#!/usr/bin/env node
/** The entry point of `quorate-replicated`. */
import { runCli } from "../internal/cli.ts"
import { PROGRAM } from "./program.ts"

runCli(PROGRAM)
