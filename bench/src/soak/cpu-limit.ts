import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { until } from "../../../e2e/tools/wait.ts";

/** The kubelet's default. */
const PERIOD_MICROSECONDS = 100_000;
const isVersion1 = existsSync("/sys/fs/cgroup/cpu/cpu.cfs_quota_us");
const root = isVersion1 ? "/sys/fs/cgroup/cpu" : "/sys/fs/cgroup";

/** In millicores, like a container's `requests.cpu` and `limits.cpu`. */
export type CpuResources = { readonly request: number } | { readonly limit: number };

/** A control group that divides or limits CPU time as the kubelet does. Needs root. */
export class CpuLimit {
  readonly #path: string;

  constructor(name: string, resources: CpuResources) {
    this.#path = join(root, `metamaster-soak-${process.pid}-${name}`);
    mkdirSync(this.#path);
    try {
      const [file, value] = settingOf(resources);
      writeFileSync(join(this.#path, file), value);
    } catch (error) {
      rmdirSync(this.#path);
      throw error;
    }
  }

  /** A command that leaves the group of its parent, as a master in its own container would. */
  static outside(command: readonly string[]): string[] {
    const own = readFileSync("/proc/self/cgroup", "utf8");
    const [, path = ""] = (isVersion1 ? /[:,]cpu\b[^:]*:(.*)/ : /^0::(.*)/m).exec(own) ?? [];
    // A container may see only its own group, as the root.
    const group = existsSync(join(root, path)) ? join(root, path) : root;
    return ["sh", "-c", 'echo $$ > "$0" && exec "$@"', join(group, "cgroup.procs"), ...command];
  }

  add(pid: number): void {
    writeFileSync(join(this.#path, "cgroup.procs"), `${pid}`);
  }

  /** The part of all periods in which the group has used up its time. */
  get throttledShare(): number {
    const text = readFileSync(join(this.#path, "cpu.stat"), "utf8");
    const count = (name: string): number => Number(new RegExp(`${name} (\\d+)`).exec(text)?.[1]);
    return count("nr_throttled") / Math.max(1, count("nr_periods"));
  }

  /** Call it after its processes were killed. */
  async remove(): Promise<void> {
    const isEmpty = (): boolean => readFileSync(join(this.#path, "cgroup.procs"), "utf8") === "";
    await until(`${this.#path} is empty`, isEmpty);
    rmdirSync(this.#path);
  }
}

/** A request of one core has the default weight. */
function settingOf(resources: CpuResources): [file: string, value: string] {
  if ("request" in resources) {
    const [file, perCore] = isVersion1 ? ["cpu.shares", 1024] : ["cpu.weight", 100];
    return [file, `${Math.max(2, Math.floor((perCore * resources.request) / 1000))}`];
  }
  const quota = (PERIOD_MICROSECONDS * resources.limit) / 1000;
  return isVersion1
    ? ["cpu.cfs_quota_us", `${quota}`]
    : ["cpu.max", `${quota} ${PERIOD_MICROSECONDS}`];
}
