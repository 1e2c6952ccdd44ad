import { spawn, type ChildProcess } from "node:child_process";
import { randomUUID } from "node:crypto";
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmdirSync,
  writeFileSync,
} from "node:fs";
import { join } from "node:path";
import { isRunning, processTree } from "../tools/processes.ts";
import { until } from "../tools/wait.ts";
import { POD_ENVIRONMENT } from "./member-process.ts";

/** This process's own cgroup in each version of cgroups that the machine has mounted. */
export function ownCgroups(): { readonly version: string; readonly path: string }[] {
  const own = readFileSync("/proc/self/cgroup", "utf8");
  const v2 = ["/sys/fs/cgroup/unified", "/sys/fs/cgroup"].find((mount) =>
    existsSync(`${mount}/cgroup.controllers`),
  );
  return [
    { version: "v1", mount: "/sys/fs/cgroup/pids", path: /^\d+:pids:(.*)$/m.exec(own)?.[1] },
    { version: "v2", mount: v2, path: /^0::(.*)$/m.exec(own)?.[1] },
  ].flatMap(({ version, mount, path }) =>
    mount === undefined || path === undefined ? [] : [{ version, path: join(mount, path) }],
  );
}

/** Runtimes give each container its own cgroup namespace with cgroup v2, and none with v1. */
export const CGROUP_NAMESPACES = ["private", "shared"] as const;
type CgroupNamespaces = (typeof CGROUP_NAMESPACES)[number];

export interface PodProcess {
  /** As the test sees it. */
  readonly pid: number;
  readonly output: () => string;
}

/**
 * What a container runtime makes of a pod with `shareProcessNamespace`: a PID namespace whose
 * process 1 only waits, and a cgroup for each container. Needs root.
 */
export class ProcessPod {
  readonly #cgroup: string;
  readonly #unshare: ChildProcess;
  readonly #namespaces: CgroupNamespaces;
  #sandbox = 0;

  private constructor(parentCgroup: string, namespaces: CgroupNamespaces) {
    this.#namespaces = namespaces;
    this.#cgroup = join(parentCgroup, `metamaster-test-${randomUUID()}`);
    mkdirSync(this.#cgroup);
    // With `--cgroup`, the pod sees the test's cgroup as the root.
    const options = ["--pid", "--fork", "--kill-child", "--mount-proc", "--cgroup"];
    const reaper = "echo ready; while :; do sleep 1000; done";
    this.#unshare = spawn("unshare", [...options, "sh", "-c", reaper]);
  }

  static async start(parentCgroup: string, namespaces: CgroupNamespaces): Promise<ProcessPod> {
    const pod = new ProcessPod(parentCgroup, namespaces);
    const sandbox = await untilPrints(pod.#unshare, "ready");
    pod.#sandbox = sandbox.pid;
    if (namespaces === "private") pod.move(sandbox, "sandbox");
    return pod;
  }

  /**
   * Runs a shell script until it prints `ready`. It is the first process of a container, or a
   * command of `kubectl exec` if that runs already. Without a container it is in the root cgroup.
   */
  async run(container: string | undefined, script: string): Promise<PodProcess> {
    const isPrivate = container !== undefined && this.#namespaces === "private";
    const shell = isPrivate ? "unshare --cgroup sh" : "sh";
    const enter = `exec nsenter --target ${this.#sandbox} --pid --mount --cgroup ${shell} -c "$1"`;
    const move = container === undefined ? "" : `echo $$ > ${this.#processesOf(container)} &&`;
    const env = { ...process.env, ...POD_ENVIRONMENT };
    return await untilPrints(
      spawn("sh", ["-c", `${move} ${enter}`, "sh", script], { env }),
      "ready",
    );
  }

  move({ pid }: PodProcess, container: string): void {
    writeFileSync(this.#processesOf(container), `${pid}`);
  }

  async end(): Promise<void> {
    this.#unshare.kill("SIGKILL");
    await until("the pod has ended", () => !isRunning(this.#sandbox));
    const entries = readdirSync(this.#cgroup, { withFileTypes: true });
    const containers = entries.filter((each) => each.isDirectory()).map(({ name }) => name);
    for (const name of [...containers, ""]) {
      const path = join(this.#cgroup, name);
      await until(`${path} is empty`, () => readFileSync(`${path}/cgroup.procs`, "utf8") === "");
      rmdirSync(path);
    }
  }

  #processesOf(container: string): string {
    mkdirSync(join(this.#cgroup, container), { recursive: true });
    return join(this.#cgroup, container, "cgroup.procs");
  }
}

/** `starter` has one child, in the pod. */
async function untilPrints(starter: ChildProcess, text: string): Promise<PodProcess> {
  let output = "";
  for (const stream of [starter.stdout, starter.stderr]) {
    stream?.on("data", (chunk: Buffer) => (output += chunk.toString()));
  }
  await until(`a process prints ${text}`, () => output.includes(text), { details: () => output });
  return { pid: processTree(starter.pid ?? NaN)[1] ?? NaN, output: () => output };
}
