import { execFile } from "node:child_process";
import { readdirSync, readFileSync, rmSync, statfsSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import type { MemberProcess } from "../../cli/member-process.ts";
import type { FaultProxy } from "../../servers/fault-proxy.ts";
import { processTree } from "../../tools/processes.ts";
import type { Volume } from "../tails/machine-volume.ts";

const run = promisify(execFile);

export interface Machine {
  readonly member: MemberProcess;
  readonly volume: Volume;
  /** Its way to the bucket. */
  readonly proxy: FaultProxy;
  /** For clients. The master listens on the next one. */
  readonly port: number;
}

/** Returns what must be undone before the machine's processes can end. */
type Fault = (machine: Machine) => Promise<(() => unknown) | void>;

function signalMaster({ member }: Machine, signal: NodeJS.Signals): void {
  for (const pid of processTree(member.pid)) {
    try {
      if (readFileSync(`/proc/${pid}/comm`, "utf8") === "kvrocks\n") process.kill(pid, signal);
    } catch {
      // It has ended.
    }
  }
}

/** Outside of the data directory's files, which would be shipped. */
async function fill({ member }: Machine, leftBytes: number): Promise<() => void> {
  const path = `${member.data}/.metamaster/filler`;
  const { bavail, bfree, bsize } = statfsSync(member.data);
  const bytes = leftBytes === 0 ? 2 * bfree * bsize : bavail * bsize - leftBytes;
  await run("fallocate", ["--length", `${bytes}`, path]).catch(() => undefined);
  return () => rmSync(path);
}

export const outageFaults: Readonly<Record<string, Fault>> = {
  "the master is frozen": async (machine) => signalMaster(machine, "SIGSTOP"),
  "the master exits again and again": async (machine) => {
    const timer = setInterval(() => signalMaster(machine, "SIGKILL"), 100);
    return () => clearInterval(timer);
  },
  "the disk is full": (machine) => fill(machine, 0),
  "the disk is read-only": async ({ member }) =>
    void (await run("mount", ["-o", "remount,abort", member.data])),
  "the disk answers EIO": ({ volume }) => volume.cutPower(),
  "the disk rejects writes for 3 s": async ({ member }) => {
    const names = readdirSync(member.data, { recursive: true, encoding: "utf8" });
    const wals = names.filter((name) => /\/\d+\.log$/.test(name));
    const paths = [...wals, ".metamaster"].map((name) => `${member.data}/${name}`);
    await run("chattr", ["+i", ...paths]);
    await sleep(3000);
    await run("chattr", ["-i", ...paths]);
  },
  "the disk hangs": async ({ member }) => {
    await run("fsfreeze", ["--freeze", member.data]);
    return () => run("fsfreeze", ["--unfreeze", member.data]);
  },
  "the bucket doesn't answer": async ({ proxy }) => {
    await proxy.set({ kind: "stall" });
    return () => proxy.set({ kind: "none" });
  },
};
