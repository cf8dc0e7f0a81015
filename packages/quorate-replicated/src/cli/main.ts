#!/usr/bin/env node
/** The entry point of `quorate-replicated`. */
import { runCli } from "../../../../apps/cli/shared/run.ts"
import { PROGRAM } from "./program.ts"

runCli(PROGRAM)
