/**
 * Operates the Helm chart on real kubelets, under a load whose history must be linearizable. The
 * images come from the Dockerfiles that Quorate ships. Each step prints the load's longest pause.
 * The releases take each step at the same time, because a step mostly waits for Kubernetes.
 */

import { mkdirSync, readFileSync, writeFileSync } from "node:fs"
import { dirname, join } from "node:path"
import { checkLinearizability, type Model, type Operation } from "quorate/testing"
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from "vitest"
import { bundle } from "../../../tools/lib/bundle.ts"
import { ROOT } from "../../repository/sources.ts"
import { eventually } from "../../support/eventually.ts"
import { getArchives } from "../../support/processes/archives.ts"
import { checkTarget, startBench, TEMPLATE } from "../benchmark/benchCommand.ts"
import { Kubernetes } from "./kubernetes.ts"

/** Each poll starts kubectl, which competes with the pods for CPU time. */
const POLL_MS = 1_000
const NODE_LABEL = "app.kubernetes.io/component=node"
const NODES = `--selector ${NODE_LABEL}`
const WAIT = "--wait --wait-for-jobs"
const MODEL: Model<Record<string, string>> = {
  initial: {},
  operations: {
    write: (state, entry) => ({ state: { ...state, ...entry }, output: "" }),
    read: (state, key) => ({ state, output: state[key] ?? "" })
  },
  isRead: ({ name }) => name === "read",
  // Every write that times out doubles the search, unless it belongs to another partition.
  partitionKey: ({ name, input }) => (name === "write" ? Object.keys(input)[0] : input)
}

const kubernetes = new Kubernetes()
const images: Record<string, string> = {}
afterAll(() => kubernetes.stop())

/** Creates a project as `npm create quorate` does, and builds its Dockerfile. */
const buildProject = async (template: string): Promise<void> => {
  const archives = await getArchives()
  const find = (name: string) => archives.find((path) => new RegExp(`/${name}-\\d`).test(path))!
  const [create, own] = [find("create-quorate"), find("quorate")]
  const installed = `${template}/node_modules/quorate`
  await kubernetes.shell(
    `tar -xf ${create}
    node package/main.js ${template} ${template} --no-install --archives ${dirname(create)}
    mkdir -p ${installed} && tar -xf ${own} -C ${installed} --strip-components 1`,
    kubernetes.folder
  )
  images[template] = await kubernetes.buildImage(template, join(kubernetes.folder, template))
}

const buildApps = async (): Promise<void> => {
  const dockerfile = "examples/deploy/Dockerfile"
  const flags = `--file ${dockerfile} --ignorefile ${dockerfile}.dockerignore`
  images["apps"] = await kubernetes.buildImage("apps", ".", flags)
}

const buildLoad = async (): Promise<void> => {
  const context = join(kubernetes.folder, "load")
  mkdirSync(context)
  await bundle(`${ROOT}tools/kubernetes/load.ts`, join(context, "load.mjs"))
  writeFileSync(join(context, "Dockerfile"), "FROM node:26-slim\nCOPY load.mjs /\n")
  images["load"] = await kubernetes.buildImage("load", context)
}

// `npm pack` rewrites files in the checkout, so it must finish before an image copies them.
beforeAll(() => Promise.all([kubernetes.install(), getArchives()]))
beforeAll(() =>
  Promise.all([kubernetes.start(), buildApps(), buildLoad(), buildProject("protocol")])
)
beforeAll(() => kubernetes.loadImages(Object.values(images)))

const runIn = (namespace: string, command: string, cwd?: string) => {
  const prelude = `kubectl() { command kubectl --namespace ${namespace} "$@"; }
    export HELM_NAMESPACE=${namespace}`
  return kubernetes.run(`${prelude}\n${command}`, cwd)
}

/** Creates a namespace that enforces the `restricted` level, and returns a shell for it. */
const enterNamespace = async (name: string) => {
  await kubernetes.createNamespace(name)
  await kubernetes.run(
    `kubectl label namespace ${name} pod-security.kubernetes.io/enforce=restricted`
  )
  return (command: string, cwd?: string) => runIn(name, command, cwd)
}

it("quorate bench runs on pods, and leaves none behind", async () => {
  const run = await enterNamespace("bench")
  const patch = join(kubernetes.folder, "patch.yaml")
  writeFileSync(patch, "spec: { template: { metadata: { labels: { patched: 'yes' } } } }")
  const args = ["--target=kubernetes", "--option=--namespace=bench", "--machines=2"]
  const listLeftovers = () => run("kubectl get jobs,pods --output name")
  await checkTarget({
    ...kubernetes.access,
    args: [...args, `--image=${images["load"]}`, `--patch=${patch}`],
    machines: 2,
    dataDir: "/var/tmp/bench-in-pod",
    listLeftovers,
    loseHost: () => run("kubectl delete $(kubectl get pods -l patched=yes --output name | head -1)")
  })
  const invalid = startBench([TEMPLATE, ...args, "--image=Invalid"], kubernetes.access)
  expect((await invalid.ended).stderr).toContain("did not start: InvalidImageName")
  expect(await listLeftovers()).toBe("")
})

it.concurrent("a project from create-quorate runs on four pods, as its README says", async () => {
  const run = await enterNamespace("protocol")
  const project = join(kubernetes.folder, "protocol")
  const commands = readFileSync(join(project, "README.md"), "utf8").match(/^helm .*/gm)!
  await run(commands.join("\n").replace("IMAGE", images["protocol"]!), project)
  expect(await run("kubectl exec my-protocol-1 -- quorate status")).toMatch(/( {2}ready .*){4}/s)
  const scale =
    "helm upgrade my-protocol node_modules/quorate/dist/chart --reuse-values --set replicas=5"
  await expect(run(scale, project)).rejects.toThrow("has a fixed size")
  await run("helm uninstall my-protocol")
})

it.concurrent("the chart renders the optional settings, and rejects an unknown value", async () => {
  const render = (value: string) =>
    kubernetes.run(`helm template deploy/chart --set image=a,${value}`)
  expect(await render("podMonitor.enabled=true")).toContain("kind: PodMonitor")
  expect(await render("replicas=2")).toContain("maxUnavailable: 0")
  const limits = await render("limits.sentLogBytesMax=8388608,limits.clientLinksMax=100000")
  expect(limits).toContain('"clientLinksMax=100000,sentLogBytesMax=8388608"')
  const settings = ["serviceAccountName", "priorityClassName", "podLabels.a", "affinity.a"]
  for (const name of [...settings, "podSecurityContext.a", "securityContext.a", "volumes[0].name"])
    expect(await render(`${name}=chosen`), name).toContain('"chosen"')
  await expect(render("replica=5")).rejects.toThrow("replica")
})

it.concurrent("rendered manifests can be synced repeatedly, as Argo CD does", async () => {
  const run = await enterNamespace("rendered")
  await run(`kubectl create secret generic s --from-literal QUORATE_SECRET=${"s".repeat(32)}`)
  const values = `image=${images["apps"]},existingSecret=s`
  const render = `helm template q deploy/chart --skip-tests --set ${values}`
  for (const replicas of [2, 1]) {
    const [job, manifests] = ["job/q-remove", `${render},replicas=${replicas}`]
    await run(`${manifests} | awk -v RS=--- -v ORS=--- '/hook: pre/' | kubectl create -f -
      kubectl wait --for condition=complete ${job} --timeout 5m
      kubectl delete ${job}
      ${manifests} --no-hooks | kubectl apply -f -
      kubectl wait --for condition=complete jobs --all --timeout 5m`)
    const { nodes } = JSON.parse(await run("kubectl exec q-1 -- quorate status --json || true"))
    expect(nodes.filter(({ id }: { id?: number }) => id !== undefined)).toHaveLength(replicas)
  }
  await kubernetes.run("kubectl delete namespace rendered --wait=false")
})

it.concurrent("the documented commands back up, recover and restore a release", async () => {
  const run = await enterNamespace("disaster")
  const page = readFileSync(`${ROOT}docs/operations/kubernetes.md`, "utf8")
  const blocks = Array.from(page.matchAll(/```sh\n(.*?)```/gs), ([, block]) => block!)
  const [backup, stop, recover, replace, start, restore, distribute] = blocks.slice(-7)
  const retry = (command: string) => eventually(() => run(command).then(() => true), POLL_MS)
  await run(`helm install q deploy/chart --set image=${images["apps"]},replicas=2 ${WAIT}
    kubectl exec q-1 -- quorate-kv put greeting hello`)
  await run(`cd ${kubernetes.folder}\n${backup}\ntest -s store.backup`)
  const invalid = "helm upgrade q deploy/chart --reuse-values --set replicas=1,storage.size=1Gi"
  await expect(run(invalid)).rejects.toThrow("pre-upgrade")
  expect(await run("kubectl exec q-1 -- quorate status")).toMatch(/epoch 1\n/)
  await run(`kubectl delete pvc data-q-2 --wait=false\n${stop}`)
  // If an old pod died during `recover`, its files would block a retry.
  const state = "{.spec.containers[0].command[0]} {.status.phase}"
  const waitForMaintenance = (pod: string) =>
    retry(`kubectl get pod ${pod} --output 'jsonpath=${state}' | grep 'sleep Running'`)
  await waitForMaintenance("q-1")
  await retry(recover!)
  await run(`${replace}\n${start}`)
  await retry("kubectl exec q-2 -- quorate status | grep 'epoch 1001'")
  expect(await run("kubectl exec q-2 -- quorate-kv get greeting")).toContain("hello")

  await run(`kubectl exec q-2 -- quorate-kv put greeting lost\n${stop}`)
  for (const pod of ["q-1", "q-2"]) await waitForMaintenance(pod)
  await run(`${restore}\n${distribute}`, kubernetes.folder)
  await run(start!)
  await retry("kubectl exec q-2 -- quorate status")
  expect(await run("kubectl exec q-2 -- quorate-kv get greeting")).toContain("hello")
  await kubernetes.run("kubectl delete namespace disaster --wait=false")
})

/** A release of the chart, in a namespace of the same name. */
const makeRelease = (name: string, size: number, values = "") => {
  const run = (command: string) => runIn(name, command)
  const helm = (verb: string, more = "") =>
    run(`helm ${verb} ${name} deploy/chart ${values} --set image=${images["apps"]} \\
      --set replicas=${size} ${more}`)
  const runCli = (command: string) => run(`kubectl exec ${name}-1 -- quorate ${command}`)
  const readHistory = async (): Promise<ReadonlyArray<Operation>> =>
    (await runIn(`${name}-client`, "kubectl logs load"))
      .split("\n")
      .flatMap((line) => (line.startsWith('{"client"') ? JSON.parse(line) : []))
  const listSuccesses = async () =>
    (await readHistory()).filter(({ outcome }) => outcome.kind === "ok")
  return {
    name,
    size,
    run,
    helm,
    runCli,
    readHistory,
    listSuccesses,

    scale: (replicas: number) =>
      helm("upgrade", `--set podAnnotations.version=two,replicas=${replicas} ${WAIT}`),

    uninstall: () =>
      run(`helm uninstall ${name} --wait; kubectl wait --for delete pods ${NODES} --timeout 2m`),

    waitForProgress: async () => {
      const before = (await listSuccesses()).length
      await eventually(async () => (await listSuccesses()).length > before + 4, POLL_MS)
    },

    waitUntilHealthy: (members: number) =>
      eventually(async () => {
        // The exit code alone would not say which node is unhealthy.
        const status = await runCli("status --json || true")
        const { isHealthy, nodes } = JSON.parse(status)
        expect(isHealthy, status).toBe(true)
        const states = nodes.filter(({ id }: { id?: number }) => id !== undefined)
        expect(states).toHaveLength(members)
      }, POLL_MS),

    /**
     * Deletes pods and waits until they are gone. kubectl 1.34 would sometimes wait for the pods
     * that replace them, and so never return:
     * https://github.com/kubernetes/kubernetes/issues/135562.
     */
    deletePods: async (pods: string) => {
      const uids = "--output custom-columns=:metadata.uid --no-headers"
      const old = (await run(`kubectl get pods ${pods} ${uids}`)).trim().split("\n")
      await run(`kubectl delete pods ${pods} --wait=false`)
      await eventually(async () => {
        const current = await run(`kubectl get pods ${uids}`)
        expect(old.filter((uid) => current.includes(uid))).toEqual([])
      }, POLL_MS)
    }
  }
}
type Release = ReturnType<typeof makeRelease>

/** One release tolerates Byzantine faults, and the other tolerates crashes. */
const RELEASES = [
  makeRelease("pbft", 4, "--set 'command={pbft,serve,--app,store}'"),
  makeRelease("kv", 3)
]

const testReleases = (
  title: string,
  test: (release: Release) => Promise<void>,
  concurrent = true
) => describe(`a release ${title}`, () => it.each(RELEASES)("$name", { concurrent }, test))

/** Runs a step, and checks that the load continues and that its history is linearizable. */
const step = (
  title: string,
  action: (release: Release) => Promise<unknown>,
  { countMembers = (size: number) => size, concurrent = true } = {}
) => {
  const test = async (release: Release) => {
    const { name, size, listSuccesses, readHistory } = release
    const before = (await listSuccesses()).length
    await action(release)
    await release.waitUntilHealthy(countMembers(size))
    await release.waitForProgress()
    expect(checkLinearizability(await readHistory(), MODEL)).toEqual({ kind: "linearizable" })
    const times = (await listSuccesses()).slice(before - 1).map(({ endedMs }) => endedMs)
    const pauseMs = Math.max(...times.slice(1).map((time, i) => time - times[i]!))
    console.log(`${name} ${title}: the longest pause was ${Math.round(pauseMs)} ms`)
  }
  testReleases(title, test, concurrent)
}

testReleases("installs, passes its test, and serves another namespace", async (release) => {
  const { name, helm, runCli, listSuccesses } = release
  const run = await enterNamespace(name)
  await helm("install", WAIT)
  await run(`helm test ${name}`)
  const key = (await runCli("client-key")).trim()
  const nodes = await run(`kubectl get configmap ${name} --output jsonpath={.data.QUORATE_NODES}`)
  await kubernetes.createNamespace(`${name}-client`)
  await kubernetes.run(`kubectl --namespace ${name}-client run load --restart Never \\
      --image ${images["load"]} \\
      --env QUORATE_NODES=${nodes} --env QUORATE_CLIENT_KEY=${key} -- node /load.mjs ${name}`)
  await eventually(async () => (await listSuccesses()).length > 4, POLL_MS)
})

step("upgrades one pod at a time", async ({ name, helm, run }) => {
  await helm("upgrade", "--set podAnnotations.version=two")
  await run(`kubectl rollout status statefulset/${name}`)
})

step("scales up", ({ scale }) => scale(5), { countMembers: () => 5 })

step("scales down", async ({ name, size, scale, run }) => {
  await scale(size)
  await run(`kubectl wait --for delete pod/${name}-5 --timeout 2m`)
})

step("scales up again over a removed member's volume", ({ size, scale }) => scale(size + 1), {
  countMembers: (size) => size + 1
})

step("is not harmed by kubectl scale", async ({ name, size, scale, helm, run }) => {
  const pod = `${name}-${size + 1}`
  await scale(size)
  await run(`kubectl wait --for delete pod/${pod} --timeout 2m
    kubectl scale statefulset ${name} --replicas ${size + 1}`)
  await eventually(
    async () => expect(await run(`kubectl logs ${pod}`)).toContain("helm upgrade"),
    POLL_MS
  )
  // Helm owns this field, and takes it back only when it is forced to.
  await helm("upgrade", `--set podAnnotations.version=two --force-conflicts ${WAIT}`)
})

step(
  "survives the drain of a node",
  async ({ name, run, waitForProgress }) => {
    // A drain evicts a second pod only after the first is back, which a local volume prevents.
    // The scheduler may have put two pods on every host, so select one.
    const host = await run(`kubectl get pod ${name}-1 --output jsonpath={.spec.nodeName}`)
    onTestFinished(() => run(`kubectl uncordon ${host}`).then(() => {}))
    await run(`kubectl drain ${host} --pod-selector statefulset.kubernetes.io/pod-name=${name}-1`)
    await waitForProgress()
    await run(`kubectl uncordon ${host}`)
  },
  // One release could otherwise uncordon the node that another one has drained.
  { concurrent: false }
)

step("replaces the leader's volume", async ({ name, run, runCli, deletePods }) => {
  const metrics = await run(
    `kubectl get --raw /api/v1/namespaces/${name}/pods/${name}-1:9464/proxy/metrics`
  )
  const leader = Number([...metrics.matchAll(/^quorate_node_leader_id\S* ([1-9]\d*)/gm)].at(-1)![1])
  const { nodes } = JSON.parse(await runCli("status --json"))
  const [pod] = nodes.find(({ id }: { id: number }) => id === leader).address.split(".")
  await run(`kubectl delete pvc data-${pod} --wait=false`)
  await deletePods(pod)
})

step("restarts after all pods are deleted", ({ deletePods }) => deletePods(NODES))

step("reinstalls over the retained volumes of a larger cluster", async (release) => {
  await release.scale(release.size + 1)
  await release.uninstall()
  await release.helm("install", WAIT)
})

testReleases("keeps a leftover volume out of a new cluster", async (release) => {
  const { name, size, helm, run } = release
  await kubernetes.run(`kubectl delete namespace ${name}-client --wait=false`)
  await release.uninstall()
  // The volumes after the first ones are left over, and are a quorum of the old crash cluster.
  const fresh = name === "pbft" ? 4 : 1
  for (let i = 1; i <= fresh; i++) await run(`kubectl delete pvc data-${name}-${i}`)
  await helm("install", `--set replicas=${fresh} ${WAIT}`)
  const grown = Math.max(size, fresh + 1)
  await helm("upgrade", `--set replicas=${grown}`)
  for (let i = fresh + 1; i <= grown; i++)
    await eventually(async () => {
      expect(await run(`kubectl logs ${name}-${i}`)).toContain(
        "/var/lib/quorate/data belongs to another cluster"
      )
    }, POLL_MS)
  await run(`kubectl exec ${name}-${grown} -- sh -c 'ls -d /var/lib/quorate/data/[0-9]*/*'`)
  await release.waitUntilHealthy(fresh)
  const ready = await run(
    `kubectl get statefulset ${name} --output jsonpath={.status.readyReplicas}`
  )
  expect(ready).toBe(`${fresh}`)
  await run(`helm uninstall ${name}`)
})
