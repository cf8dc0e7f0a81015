/**
 * A Kubernetes cluster for tests, and the images that they run.
 *
 * If `KUBECONFIG` is set, the tests use that cluster. `LOAD_IMAGE` must then name a command that
 * receives the path of an image archive, such as `kind load image-archive`. Otherwise they start
 * tools/kubernetes/localCluster.sh.
 */
import { type ChildProcess, execFile, spawn } from "node:child_process"
import { once } from "node:events"
import { mkdtempSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { promisify } from "node:util"
import { ROOT } from "../../repository/sources.ts"

const SCRIPT = `${ROOT}tools/kubernetes/localCluster.sh`
const OUTPUT_BYTES_MAX = 1 << 28

export class Kubernetes {
  readonly folder = mkdtempSync(join(tmpdir(), "k8s-"))
  private readonly env = { ...process.env, CLUSTER_DIR: join(this.folder, "cluster") }
  private readonly namespaces: Array<string> = []
  private local: ChildProcess | undefined

  /** Runs a shell command on this machine, and returns its output. Rejects if it fails. */
  async shell(command: string, cwd = ROOT): Promise<string> {
    const options = { cwd, env: this.env, maxBuffer: OUTPUT_BYTES_MAX }
    return (await promisify(execFile)("bash", ["-ec", command], options)).stdout
  }

  /** The options that make a process use the cluster. */
  get access() {
    return { prefix: this.local ? [SCRIPT, "run"] : [], env: this.env }
  }

  /** Like {@link shell}, with `kubectl` and `helm` connected to the cluster. */
  run(command: string, cwd?: string): Promise<string> {
    const quoted = `'${command.replaceAll("'", "'\\''")}'`
    return this.shell(this.local ? `${SCRIPT} run bash -ec ${quoted}` : command, cwd)
  }

  /** Installs the tools, and builds the base image. */
  async install(): Promise<void> {
    await this.shell(`${SCRIPT} install && ${SCRIPT} base ${this.folder}/base
      container=$(${this.buildah} from scratch)
      ${this.buildah} add "$container" ${this.folder}/base /
      ${this.buildah} config --env PATH=/usr/local/bin:/usr/bin:/bin "$container"
      ${this.buildah} commit --rm "$container" node:26-slim`)
  }

  async start(): Promise<void> {
    if (process.env["KUBECONFIG"] !== undefined) return
    // The kernel kills the cluster if this process dies without stopping it.
    this.local = spawn("setpriv", ["--pdeathsig", "KILL", SCRIPT, "up"], { env: this.env })
    let errors = ""
    this.local.stderr!.on("data", (text) => (errors += text))
    const exited = once(this.local, "exit").then(() => Promise.reject(new Error(errors)))
    exited.catch(() => {})
    await Promise.race([once(this.local.stdout!, "data"), exited])
  }

  /** Builds a Dockerfile for {@link loadImages}. Returns the image's name. */
  async buildImage(name: string, context: string, flags = ""): Promise<string> {
    const image = `localhost/${name}:1`
    await this.shell(`${this.buildah} build --isolation chroot --pull-never \\
        --tag ${image} ${flags} ${context}`)
    return image
  }

  /** Imports the images on every node, in one archive that holds their common base only once. */
  async loadImages(images: ReadonlyArray<string>): Promise<void> {
    const archive = join(this.folder, "built.tar")
    const load = this.local ? `${SCRIPT} load` : process.env["LOAD_IMAGE"]
    if (load === undefined) throw new Error("missing LOAD_IMAGE, which KUBECONFIG requires")
    const layout = join(this.folder, "built")
    for (const image of images)
      await this.shell(`${this.buildah} push --disable-compression ${image} oci:${layout}:${image}`)
    await this.shell(`tar -cf ${archive} -C ${layout} . && ${load} ${archive}`)
  }

  /** Creates a namespace that {@link stop} deletes. */
  async createNamespace(name: string): Promise<void> {
    await this.run(`kubectl create namespace ${name}`)
    this.namespaces.push(name)
    await this.run(`kubectl --namespace ${name} wait --for create serviceaccount/default`)
  }

  /** The private namespace keeps an interrupted build from leaving mounts behind. */
  private get buildah(): string {
    const storage = `--root ${this.folder}/images --runroot ${this.folder}/run`
    return `unshare --mount buildah ${storage} --storage-driver overlay`
  }

  async stop(): Promise<void> {
    if (this.local?.kill("SIGKILL")) await once(this.local, "exit")
    for (const name of this.local ? [] : this.namespaces)
      await this.run(`kubectl delete namespace ${name} --ignore-not-found`)
    // On a disk that discards freed blocks at once, deleting the images takes minutes.
    spawn("rm", ["-rf", this.folder], { detached: true, stdio: "ignore" }).unref()
  }
}
