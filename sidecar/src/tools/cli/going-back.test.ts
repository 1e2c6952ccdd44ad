import { mkdirSync, readdirSync } from "node:fs";
import { afterAll, beforeAll, beforeEach, expect, test } from "@jest/globals";
import { GOING_BACK_WARNING } from "../../../../api/src/going-back.ts";
import { openSystem } from "../../runtime/app/system.ts";
import { runCli } from "./cli.ts";
import { StoredCluster } from "./testing/stored-cluster.ts";

// The ways back that need a running member are in e2e/cli/: undo, accept-loss and data-nodes.

let cluster: StoredCluster;

beforeAll(async () => void (cluster = await StoredCluster.create()));
afterAll(() => cluster.world.close());
beforeEach(async () => {
  cluster.reset(false);
  for (const name of ["backups", "empty", "empty-backups"]) mkdirSync(cluster.path(`case/${name}`));
  expect(await run("backup create --name=named")).toMatchObject({ code: 0 });
});

const files = (): string[] =>
  readdirSync(cluster.path("case"), { recursive: true, encoding: "utf8" }).toSorted();

/** `filesAtWarnings` has the files that existed each time that the warning was printed. */
async function run(line: string) {
  // A copy of the cluster itself needs its own prefix for backups.
  const backups = line.includes("bootstrap.from.url") ? "empty-backups" : "backups";
  const args = `${line} --set=backup.bucket.url=file://CASE/${backups}`
    .split(" ")
    .map((word) => word.replace("CASE", cluster.path("case")))
    .map((word) => word.replace("SLOT", String(cluster.end.slot - 1)));
  const printed = { out: "", err: "" };
  const filesAtWarnings: string[][] = [];
  const to = (stream: keyof typeof printed) => (text: string) => {
    printed[stream] += text;
    if (text.includes(GOING_BACK_WARNING)) filesAtWarnings.push(files());
  };
  const code = await runCli(
    args,
    {
      streams: { out: to("out"), err: to("err"), isTerminal: false },
      environment: { METAMASTER_CONFIG: cluster.path("case/metamaster.yaml") },
      system: openSystem(),
      signal: new AbortController().signal,
    },
    { onStop: () => undefined, onDefect: () => undefined, exit: () => undefined },
  );
  return { code, ...printed, filesAtWarnings };
}

const UNDOS = ["restore --in-place --slot=SLOT", "restore --in-place --backup=named"];
const OTHER_WAYS = [
  "restore --to=CASE/copy",
  "restore --to=CASE/copy --slot=SLOT",
  "restore --to=CASE/copy --backup=latest",
  "bootstrap --set=bucket.url=file://CASE/empty --backup=latest",
  "bootstrap --set=bucket.url=file://CASE/empty --set=bootstrap.from.url=file://CASE/bucket",
];

const times = (lines: readonly string[], words: readonly string[]): string[] =>
  lines.flatMap((line) => words.map((word) => `${line} ${word}`));

test.each(
  times(
    [...UNDOS, ...times(OTHER_WAYS, ["--set=restoreInPlace=Forbid"])],
    ["--output=text", "--output=json"],
  ),
)("%s warns once, before it writes anything", async (line) => {
  const before = files();
  const { code, out, err, filesAtWarnings } = await run(line);
  expect([code, code === 0 ? "" : err]).toEqual([0, ""]);
  expect(filesAtWarnings).toEqual([before]);
  if (line.endsWith("json")) expect(() => JSON.parse(out)).not.toThrow();
});

test.each(
  times(times(UNDOS, ["--set=restoreInPlace=Forbid", "--set=gate=RoleAware"]), [
    "--output=text",
    "--yes",
  ]),
)("%s is refused without a plan or a copy", async (line) => {
  const before = files();
  const { code, out, err } = await run(line);
  expect({ code, out, files: files() }).toEqual({ code: 1, out: "", files: before });
  expect(err).toMatch(/(restoreInPlace: Forbid|gate: RoleAware)[^]*UndoRefused/);
});
