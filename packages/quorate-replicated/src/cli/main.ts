#!/usr/bin/env node
/** The entry point of `quorate-replicated`. */
import { runCli } from "quorate/internal"
import { PROGRAM } from "./program.ts"

runCli(PROGRAM)
