import { execFileSync } from "node:child_process";
import { expect, test } from "@jest/globals";

test("a process without a free descriptor takes no running process for ended", () => {
  const script = `
    import { openSync } from "node:fs";
    import * as proc from "${new URL("processes.ts", import.meta.url).href}";
    const { stdout, pid } = process;
    const attempt = (read) => { try { return read(pid) ?? "ended"; } catch ({ code }) { return code; } };
    attempt(() => { for (;;) openSync("/dev/null"); });
    const reads = [proc.livingStatOf, proc.groupOf, proc.cgroupOf, proc.environmentOf];
    stdout.write(JSON.stringify([...reads, () => proc.usageOf(proc.allPids)].map(attempt)));`;
  const node = [process.execPath, "--input-type=module", "-e", script];
  const out = execFileSync("sh", ["-c", 'ulimit -n 64; exec "$@"', "sh", ...node]);
  const unknown = Array.from({ length: 4 }, () => "EMFILE");
  expect(JSON.parse(String(out))).toEqual([...unknown, { cpuMs: 0, diskBytes: 0, readBytes: 0 }]);
});
