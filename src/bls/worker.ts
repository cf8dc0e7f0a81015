/** The worker thread. It reports that it is ready, and then answers each job, in order. */
import { parentPort } from "node:worker_threads"
import { loadCurve } from "./curve.ts"
import { type Job, runJob } from "./job.ts"

const port = parentPort!
const curve = await loadCurve()
port.on("message", (job: Job) => port.postMessage(runJob(curve, job)))
port.postMessage("ready")
