import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { until } from "../../../e2e/tools/wait.ts";

/** The kubelet's default. */
const PERIOD_MICROSECONDS = 100_000;
const isVersion1 = existsSync("/sys/fs/cgroup/cpu/cpu.cfs_quota_us");
const root = isVersion1 ? "/sys/fs/cgroup/cpu" : "/sys/fs/cgroup";

/** A control group that limits CPU time like a container's `limits.cpu`. Needs root. */
export class CpuLimit {
  readonly #path: string;

  constructor(name: string, millicores: number) {
    this.#path = join(root, `metamaster-soak-${process.pid}-${name}`);
    const quota = (PERIOD_MICROSECONDS * millicores) / 1000;
    mkdirSync(this.#path);
    try {
      if (isVersion1) writeFileSync(join(this.#path, "cpu.cfs_quota_us"), `${quota}`);
      else writeFileSync(join(this.#path, "cpu.max"), `${quota} ${PERIOD_MICROSECONDS}`);
    } catch (error) {
      rmdirSync(this.#path);
      throw error;
    }
  }

  /** A command that leaves the limit of its parent, as a master in its own container would. */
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
