import { mkdtemp, rm, stat, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import type { Timer } from "../../base/clock.ts";
import { SystemClock } from "../../base/system/system-clock.ts";
import { openSystem } from "../../runtime/app/system.ts";
import { runCli } from "./cli.ts";

let folder: string;
let file: string;

beforeEach(async () => {
  folder = await mkdtemp(join(tmpdir(), "metamaster-cli-"));
  file = join(folder, "metamaster.yaml");
  await writeFile(file, configText(`file://${folder}/bucket`));
});

afterEach(() => rm(folder, { recursive: true, force: true }));

function configText(bucket: string): string {
  return `cluster: demo\nmember: alpha\ndataDirectory: data\nbucket:\n  url: ${bucket}\nhttp:\n  address: 127.0.0.1:0\nlogging:\n  level: error\ndurability: Async\n`;
}

interface Ran {
  readonly code: number;
  readonly out: string;
  readonly err: string;
}

/** Ten times as fast, so that retries end soon. */
class FastClock extends SystemClock {
  override monotonicMs(): number {
    return super.monotonicMs() * 10;
  }

  override after(ms: number, action: () => void): Timer {
    return super.after(ms / 10, action);
  }
}

async function run(...args: string[]): Promise<Ran> {
  let out = "";
  let err = "";
  const code = await runCli(
    args,
    {
      streams: { out: (text) => (out += text), err: (text) => (err += text), isTerminal: false },
      environment: { METAMASTER_CONFIG: file },
      system: { ...openSystem(), clock: new FastClock() },
      signal: new AbortController().signal,
    },
    { onStop: () => undefined, onDefect: () => undefined, exit: () => undefined },
  );
  return { code, out, err };
}

const proxy = (master: number): string => `[{"listen":"*:80","master":"127.0.0.1:${master}"}]`;

describe("usage", () => {
  test.each([
    [["frobnicate"], "unknown command 'frobnicate'"],
    [["statsu"], "Did you mean status?"],
    [["status", "--frob"], "unknown option '--frob'"],
    [["status", "--output", "xml"], "Allowed choices are text, json"],
    [["log", "show", "x"], "It must be a whole number."],
    [["log", "list", "--limit", "0"], "It must be at least 1."],
    [["log", "show"], "(see: metamaster log show --help)"],
    [["frobnicate"], "(see: metamaster --help)"],
    [["restore"], "give --to <directory> or --in-place"],
    [["restore", "--in-place", "--backup", "latest", "--yes"], "--yes needs the name or ID"],
    [["restore", "--to", "x", "--time", "yesterday"], "It must be a duration like 2h, or a time"],
    [["restore", "--to", "x", "--time", "2026-05-04T12:00"], "It must be a time with its zone"],
    [["restore", "--to", "x", "--time", "2026-02-30T00:00Z"], "There is no day 2026-02-30."],
    [["checkpoint", "--timeout", "2d"], "It must be at most 1d."],
    [["checkpoint", "--timeout", "30"], "It must be a duration like 30s or 5m."],
    [["ui", "--since", "2999-01-01T00:00:00Z"], "--since is in the future"],
    [["run", `--set=proxy=${proxy(81)}`, "true"], "no effect without `durability: OnReply`"],
    [["run", "--set=durability=OnReply", `--set=proxy=${proxy(80)}`, "true"], "needs another port"],
    [["resume"], "required option '--reason <name>' not specified"],
  ])("%j exits with 2 and says why", async (args, message) => {
    const { code, err } = await run(...args);
    expect(code).toBe(2);
    expect(err).toContain(message);
  });

  test("help and version exit with 0", async () => {
    expect(await run("--help")).toMatchObject({
      code: 0,
      out: expect.stringContaining("switchover"),
    });
    expect(await run("--version")).toMatchObject({
      code: 0,
      out: expect.stringMatching(/^\d+\.\d+\.\d+\n$/),
    });
  });

  test("help begins with ten commands, and lacks those that only a pod calls", async () => {
    const { out } = await run("--help");
    const [, daily = ""] = /^Daily use:\n([^]*?)\n\n/m.exec(out) ?? [];
    expect(daily.match(/^ {2}\w+/gm)).toHaveLength(10);
    expect(out.indexOf("Daily use:")).toBeLessThan(out.indexOf("checkpoint"));
    expect(out).not.toMatch(/^ {2}(sidecar|watchdog)/m);
    expect(await run("sidecar", "--help")).toMatchObject({ code: 0 });
  });

  test("run without a command shows an example", async () => {
    const { code, err } = await run("run");
    expect(code).toBe(2);
    expect(err).toContain("-- ./my-master");
  });

  test("restore accepts only one target", async () => {
    const { code, err } = await run(
      "restore",
      "--to",
      join(folder, "x"),
      "--slot",
      "1",
      "--time",
      "2026-01-01T00:00:00Z",
    );
    expect(code).toBe(2);
    expect(err).toContain("--slot, --time and --backup can't be combined");
  });
});

describe("config", () => {
  test("explain lists every problem, as text or JSON", async () => {
    await writeFile(file, "cluster: a b\nwal:\n  maxDelay: 5\n");
    const text = await run("config", "explain");
    expect(text.code).toBe(2);
    expect(text.err).toContain(`${file}:1: cluster: expected`);
    expect(text.err).toContain(`${file}:3: wal.maxDelay: expected`);
    expect(text.err).toContain("bucket: missing");
    expect(text.err).toContain("code: ConfigInvalid");
    const json = await run("config", "explain", "--output", "json");
    expect(JSON.parse(json.err)).toMatchObject({
      error: { code: "ConfigInvalid", kind: "invalid" },
    });
  });

  test("explain shows where each value came from, and warnings", async () => {
    const { code, out, err } = await run("config", "explain", "--set", "wal.maxDelay=7ms");
    expect(code).toBe(0);
    expect(out).toMatch(new RegExp(`cluster: demo +# ${file}:1`));
    expect(out).toMatch(/wal\.maxDelay: 7ms +# --set wal\.maxDelay/);
    expect(out).toMatch(/failover\.leaseDuration: 15s +# default/);
    expect(err).toContain("No health check is configured");
    const json = await run("config", "explain", "-o", "json");
    expect(JSON.parse(json.out)).toMatchObject({
      settings: expect.arrayContaining([
        { path: "gate", value: "HoldProcess", source: "default", advanced: true },
      ]),
    });
  });

  test("a missing file is named", async () => {
    const { code, err } = await run("config", "explain", "-c", join(folder, "none.yaml"));
    expect(code).toBe(2);
    expect(err).toContain(join(folder, "none.yaml"));
  });
});

describe("missing things", () => {
  test("no member: exit code 7", async () => {
    const { code, err } = await run("status");
    expect(code).toBe(7);
    expect(err).toContain("MemberUnreachable");
    expect(err).not.toContain("    at ");
  });

  test("no bucket: exit code 4 from every command", async () => {
    for (const args of [
      ["probe"],
      ["verify"],
      ["log", "list"],
      ["snapshot", "list"],
      ["restore", "--to", join(folder, "x")],
      ["run", "--", "true"],
    ]) {
      const { code, err } = await run(...args);
      expect([args, code]).toEqual([args, 4]);
      expect(err).toContain("BucketNotFound");
    }
  });

  test("verify --local does not create the data directory", async () => {
    const { code, err } = await run("verify", "--local");
    expect([code, err]).toEqual([
      2,
      expect.stringContaining(`The data directory ${join(folder, "data")} does not exist.`),
    ]);
    await expect(stat(join(folder, "data"))).rejects.toMatchObject({ code: "ENOENT" });
  });

  test("a stack trace needs --verbose", async () => {
    expect((await run("status", "--verbose")).err).toContain("    at ");
  });
});
