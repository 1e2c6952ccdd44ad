import { afterAll, beforeAll, beforeEach, describe, expect, test } from "@jest/globals";
import { openSystem } from "../../../runtime/app/system.ts";
import { cursorOf } from "../../changes/change-cursor.ts";
import { runCli } from "../cli.ts";
import { StoredCluster } from "../testing/stored-cluster.ts";

let cluster: StoredCluster;
beforeAll(async () => {
  cluster = await StoredCluster.create();
});
afterAll(() => cluster.world.close());

type Line = Record<string, string | number>;

async function lines(...args: string[]): Promise<Line[]> {
  const { code, text } = await cluster.cli("changes", "-o", "json", ...args);
  expect({ code, text }).toMatchObject({ code: 0 });
  return text
    .trimEnd()
    .split("\n")
    .map((line) => JSON.parse(line) as Line);
}

describe.each([false, true])("with encryption: %s", (isEncrypted) => {
  beforeEach(() => cluster.reset(isEncrypted));

  test("a trimmed log begins with a gap, and ends with the cursor of its last slot", async () => {
    const all = await lines();
    expect(all[0]).toMatchObject({ op: "gap", database: "db", reason: "trimmed" });
    expect(all.filter(({ op }) => op === "put")).toHaveLength(20);
    expect(all.at(-1)).toMatchObject({ op: "resolved", cursor: cursorOf(cluster.end) });
    expect(await lines("--since", "2h")).toEqual(all);
  });

  test("the stream continues at the cursor that restore prints", async () => {
    const slot = String(cluster.end.slot - 1);
    const { text } = await cluster.cli("restore", "--slot", slot, "--to", cluster.path("case/to"));
    const args = /metamaster changes (.*)/.exec(text)![1]!.split(" ");
    const rest = await lines(...args);
    expect(rest.map(({ sequence }) => sequence)).toEqual(["31", "32", "33", "34", "35", undefined]);
    expect(await lines("--after", slot)).toEqual(rest);
  });
});

describe("options", () => {
  beforeAll(() => cluster.reset(false));

  test("text shows the rows of a key, and how far the log was read", async () => {
    const { key, slot, time } = (await lines("--op", "put")).at(-2)!;
    const name = Buffer.from(String(key), "base64").toString();
    const { text } = await cluster.cli("changes", "--key", name, "--database", "./db/");
    expect(text.split("\n")).toEqual([
      expect.stringMatching(/ {2}db {2}- {2}gap {2}the bucket no longer has earlier changes$/),
      expect.stringContaining(`${slot}  ${time}  db  default  put  ${name}  `),
      `Read up to slot ${slot} (${time}). To continue: --after ${cursorOf(cluster.end)}`,
      "",
    ]);
  });

  test("a summary counts the changes up to --until", async () => {
    const { slot } = cluster.end;
    const args = ["--after", `${slot - 3}`, "--until", `${slot - 1}`, "--summary", "876000h"];
    expect(await lines(...args)).toMatchObject([
      { firstSlot: slot - 2, lastSlot: slot - 1, epoch: 1, puts: 10, deletes: 0, gaps: 0 },
    ]);
    expect((await cluster.cli("changes", ...args)).text).toMatch(/^TIME +SLOTS +EPOCH +PUTS/);
  });

  test.each([
    ["--database", "meta", "database meta"],
    ["--column-family", "users", "column family users"],
  ])("%s %s warns of a name that the log doesn't have", async (option, name, what) => {
    const { text } = await cluster.cli("changes", option, name);
    expect(text).toContain(`warning: This part of the log has no ${what}.`);
  });

  test.each([
    ["--key none", "--key"],
    ["--prefix none --summary 1m", "--prefix"],
    ["--key \\x2a -o json", "--key"],
    ["--database db --op merge", "--database and --op"],
    ["--column-family users", "--column-family"],
  ])("%s warns once that nothing matches", async (args, flags) => {
    const { code, text } = await cluster.cli("changes", ...args.split(" "));
    expect([code, text.match(/No change[^.]*/g)]).toEqual([
      0,
      [`No change in this part of the log matches ${flags}`],
    ]);
  });

  test("--follow warns at the end of the log, although it doesn't end", async () => {
    const interrupt = new AbortController();
    const err = (text: string): void => {
      if (text.includes("matches --key")) interrupt.abort();
    };
    await runCli(
      ["changes", "--follow", "--key", "none"],
      {
        streams: { out: () => undefined, err, isTerminal: false },
        environment: { METAMASTER_CONFIG: cluster.path("case/metamaster.yaml") },
        system: openSystem(),
        signal: interrupt.signal,
      },
      { onStop: () => undefined, onDefect: () => undefined, exit: () => undefined },
    );
    expect(interrupt.signal.aborted).toBe(true);
  });

  test.each(["--op put", "--op gap", "--column-family default", "--until 0s --since 0s"])(
    "%s has no such warning",
    async (args) =>
      expect(await cluster.cli("changes", ...args.split(" "))).toEqual({
        code: 0,
        text: expect.not.stringContaining("No change"),
      }),
  );

  test.each(["--key", "--prefix"])("%s in hexadecimal gets a hint", async (option) => {
    const { text } = await cluster.cli("changes", option, "0x047E");
    expect(text).toContain(String.raw`use ${option} '\x04\x7e'`);
  });

  test.each([
    [["--listen", "127.0.0.1:0", "--after", "99999-00000000"], 1, "CursorInvalid"],
    [["--after", "7-xyz"], 2, "a cursor like"],
    [["--after", "7", "--since", "1h"], 2, "cannot be used with"],
    [["--since", "2999-01-01T00:00:00Z"], 2, "in the future"],
    [["--since", "2026-02-30T00:00:00Z"], 2, "no day"],
    [["--since", "1h", "--until", "2h"], 2, "before the start"],
    [["--after", "9", "--until", "8"], 2, "before the start"],
    [["--key", "a\\b"], 2, "backslash"],
    [["--key", "user-02*"], 2, "use --prefix"],
    [["--key", "a", "--key", "b"], 2, "only once"],
    [["--op", "resolved"], 2, "one of"],
    [["--summary", "0s"], 2, "--summary"],
    [["--after", "99999-00000000"], 1, "CursorInvalid"],
    [["--after", "1-00000000"], 1, "TargetTooOld"],
  ])("%j is refused", async (args, code, part) => {
    const result = await cluster.cli("changes", ...args);
    expect(result).toEqual({ code, text: expect.stringContaining(part) });
  });
});
