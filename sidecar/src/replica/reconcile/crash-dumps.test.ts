import {
  appendFileSync,
  existsSync,
  globSync,
  mkdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { dirname } from "node:path";
import { afterEach, beforeEach, describe, expect, test } from "@jest/globals";
import { rowCount, World, type Member } from "../testing/replica-world.ts";

// The rule: a file is left out only if it has the name and the header of a crash dump, and the log
// doesn't have it. Such a file stays where it is, whatever happens to its member.

const ELF = "\x7fELF\x02\x01\x01".padEnd(16, "\0");
const CORE = `${ELF}\x04\0>\0`;
const HPROF = "JAVA PROFILE 1.0.2\0";
const GZIP = "\x1f\x8b\x08\x10\0\0\0\0\x04\0HPROF ";

/** The first bytes of real dumps. */
const DUMPS: Readonly<Record<string, string>> = {
  core: CORE,
  "core.1": CORE,
  "core-java-7": CORE,
  "java.core": CORE,
  "java_pid7.hprof": HPROF,
  "java_pid7.hprof.p0": "\x1c\0\0\0\0\0\x0f\xffh",
  "java_pid7.hprof.gz": GZIP,
  "java_pid7.hprof.gz.p0": GZIP,
  "hs_err_pid7.log": "#\n# A fatal error has been detected",
  "Heap.20270102.050647.7.0.001.heapsnapshot": '{"snapshot":{"meta":{"node_fields"',
  "report.20270102.050647.7.0.002.json": '\n{\n  "header": {\n',
};
const FOLDERS = ["", "db/", "logs/old/"];

let world: World;
beforeEach(async () => {
  world = await World.open();
});
afterEach(() => world.close());

function write({ directory }: Member, path: string, content: string): void {
  mkdirSync(dirname(`${directory}/${path}`), { recursive: true });
  writeFileSync(`${directory}/${path}`, content, "latin1");
}

function read({ directory }: Member, path: string): string {
  return readFileSync(`${directory}/${path}`, "latin1");
}

async function contentInLog(path: string): Promise<string | undefined> {
  const bytes = (await world.files()).get(`@extra/${path}`);
  return bytes && Buffer.from(bytes).toString("latin1");
}

function hasQuarantine({ replica }: Member): boolean {
  return existsSync(replica.folders.quarantine);
}

describe.each(Object.entries(DUMPS))("the name %s", (name, header) => {
  test.each([
    { what: "a dump is left out and reported", file: name, content: header, isDump: true },
    { what: "data is replicated", file: name, content: "rows", isDump: false },
    { what: "a program is replicated", file: name, content: `${ELF}\x03\0>\0`, isDump: false },
    { what: "a directory is replicated", file: `${name}/blob`, content: header, isDump: false },
  ])("$what", async ({ file, content, isDump }) => {
    const { member } = await world.primary();
    const paths = FOLDERS.map((folder) => folder + file);
    for (const path of paths) write(member, path, content);
    await member.barrier();

    for (const path of paths) expect(await contentInLog(path)).toBe(isDump ? undefined : content);
    const reported = member.shipper?.status.unprotectedFiles.map(({ path }) => path);
    expect(new Set(reported)).toEqual(new Set(isDump ? paths : []));
  });

  test("data that overwrites a dump is replicated", async () => {
    const { member } = await world.primary();
    write(member, name, header);
    await member.barrier();
    write(member, name, "rows");
    await member.barrier();
    expect(await contentInLog(name)).toBe("rows");
  });
});

test("a database named core is replicated, and so is an empty core.1", async () => {
  const member = world.member("a");
  await member.lead();
  const database = await member.create("core");
  await database.put(3);
  write(member, "core.1", "");
  await member.barrier();
  expect(rowCount(await world.files(), "core")).toBe(3n);
  expect(await contentInLog("core.1")).toBe("");
});

test("a heap dump is left out from its creation on", async () => {
  const { member } = await world.primary();
  for (const part of ["", "JAVA", " PROFILE 1.0.2\0", "objects"]) {
    appendFileSync(`${member.directory}/heap.hprof`, part);
    await member.barrier();
    expect(await contentInLog("heap.hprof")).toBeUndefined();
  }
});

test("a user's own exclude adds to the rule, and ends the report of a dump", async () => {
  const member = world.member("a", { exclude: ["*.hprof"] });
  await member.lead();
  await member.create();
  const files = { core: CORE, "heap.hprof": HPROF, "rows.hprof": "rows" };
  for (const [path, content] of Object.entries(files)) write(member, path, content);
  await member.barrier();

  for (const path of Object.keys(files)) expect(await contentInLog(path)).toBeUndefined();
  expect(member.shipper?.status.unprotectedFiles).toEqual([{ path: "core", reason: "CrashDump" }]);
});

/** Each returns a member that is about to compare its disk with the log, and its usual result. */
const EVENTS: Readonly<Record<string, (primary: Member) => Promise<[Member, object]>>> = {
  "the primary restarts": async (primary) => [primary, { state: "Ahead" }],
  "the primary reboots": async (primary) => {
    primary.bootId = "boot-2";
    return [primary, { state: "Ahead" }];
  },
  "the primary becomes a standby": async (primary) => {
    await primary.die();
    const next = world.member("b");
    await next.lead();
    await next.barrier();
    return [primary, { how: "Rewound" }];
  },
  "a member joins": async () => [world.member("b"), { how: "Restored" }],
  "a standby restarts": async () => {
    const standby = world.member("b");
    await standby.follow();
    return [standby, { how: "Followed" }];
  },
  "a standby repairs a table": async () => {
    const standby = world.member("b");
    await standby.follow();
    for (const table of globSync(`${standby.directory}/db/*.sst`)) rmSync(table);
    return [standby, { how: "Repaired" }];
  },
};

/** Brings a dump into the log, where versions up to 0.2.0 have put every dump. */
async function replicateDump(primary: Member): Promise<void> {
  for (const content of ["rows", CORE]) {
    write(primary, "core", content);
    await primary.barrier();
  }
}

describe.each(Object.entries(EVENTS))("when %s", (_event, prepare) => {
  test("its dumps stay in place, and cause no repair or quarantine", async () => {
    const { member: primary } = await world.primary();
    const [member, usualResult] = await prepare(primary);
    await member.restart();
    for (const folder of FOLDERS) write(member, `${folder}core`, CORE);

    expect(await member.reconcile()).toMatchObject(usualResult);
    for (const folder of FOLDERS) expect(read(member, `${folder}core`)).toBe(CORE);
    expect(hasQuarantine(member)).toBe(false);
  });

  test("a dump that the log already has stays replicated", async () => {
    const { member: primary } = await world.primary();
    await replicateDump(primary);
    const [member, usualResult] = await prepare(primary);
    await member.restart();

    expect(await member.reconcile()).toMatchObject(usualResult);
    expect(read(member, "core")).toBe(CORE);
    expect(await contentInLog("core")).toBe(CORE);
    expect(hasQuarantine(member)).toBe(false);
  });
});

test("a standby doesn't keep its copy of a dump that an older primary has removed", async () => {
  const { member: primary } = await world.primary();
  const standby = world.member("b");
  await standby.follow();
  await replicateDump(primary);
  await standby.catchUp();
  await standby.restart();
  rmSync(`${primary.directory}/core`);
  await primary.checkpoint();
  // The repair starts from the new snapshot, so the standby never reads the entry of the removal.
  for (const file of globSync(`${standby.directory}/db/*.{sst,log}`)) rmSync(file);

  await standby.follow();
  expect(await world.differencesFromLog(standby)).toEqual([]);
  expect(hasQuarantine(standby)).toBe(false);
});
