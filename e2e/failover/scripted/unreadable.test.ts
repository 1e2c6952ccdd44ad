import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync } from "node:fs";
import { join } from "node:path";
import { expect, jest, test } from "@jest/globals";
import { listKeys, put } from "../../cli/key-value.ts";
import { TestCluster } from "../../cli/test-cluster.ts";
import { variants } from "../../tools/all-tests.ts";
import { ScriptedMember, WITHOUT_PRIVILEGES, type Durability } from "./scripted-member.ts";
import { slowTest } from "../../tools/slow-test.ts";

// The rule: a stray file doesn't stop the writes. A primary leaves it out if the log never had it. If
// the primary can't ship a file that it must, it hands over.

jest.setTimeout(120_000);

const cluster = new TestCluster();

/** Each command creates a file or a directory of that name, which belongs to another user. */
const strays = {
  "nohup.out": "echo note >nohup.out",
  "meta/notes": "echo note >meta/notes",
  folder: "mkdir folder; echo note >folder/file",
  "listed-only": "mkdir -m 744 listed-only; echo note >listed-only/file",
  "meta/archive": "mkdir meta/archive",
  "meta.bak": "cp -r ../data/meta meta.bak",
};

function shell(member: ScriptedMember, script: string): void {
  execFileSync("sh", ["-ec", script], { cwd: member.data });
}

/** They are made outside of the data directory, so that they are never readable in it. */
function addStrays(member: ScriptedMember): void {
  for (const [path, command] of Object.entries(strays)) {
    const moveIn = `chown -R 65534 ${path}; mv ${path} ../data/${path}`;
    shell(member, `umask 077; mkdir -p ../new/meta; cd ../new; ${command}; ${moveIn}`);
  }
}

async function startPair(durability: Durability) {
  const first = await ScriptedMember.create(cluster, "alpha", { durability });
  const next = await ScriptedMember.create(cluster, "beta", { durability });
  // It adopts this file, because a primary must also hand over in the term of an adoption.
  mkdirSync(first.data);
  shell(first, "echo settings >settings");
  first.startWith(
    ["--set=bootstrap.type=Adopt"],
    first.command("file:blocks/1 open:meta"),
    WITHOUT_PRIVILEGES,
  );
  await first.untilServing();
  await put(first.clientUrl, "a", "1");
  next.startWith([], next.command("open:meta"), WITHOUT_PRIVILEGES);
  await next.untilCandidate();
  return { first, next };
}

test.each(variants<Durability>(["OnReply"], ["OnSync", "Async"]))(
  "unreadable stray files on both members are reported, and stop no write and no takeover (%s)",
  async (durability) => {
    const { first, next } = await startPair(durability);
    addStrays(first);
    addStrays(next);

    await put(first.clientUrl, "b", "2");
    await first.untilStatusShows(/no permission to read folder, listed-only, .* and 1 more/);
    expect(await first.cli("switchover")).toMatchObject({ code: 0 });
    await put(next.clientUrl, "c", "3");
    await first.untilCandidate();
    await next.end();
    await first.untilServing();

    expect(await listKeys(first.clientUrl)).toEqual(["a", "b", "c"]);
    expect(Object.keys(strays).filter((path) => !existsSync(join(first.data, path)))).toEqual([]);
  },
);

test("a standby moves its unreadable file away when the log gets a file of that name", async () => {
  const { first, next } = await startPair("OnReply");
  addStrays(next);

  shell(first, strays["nohup.out"]);
  await put(first.clientUrl, "b", "2");

  expect(await first.cli("switchover")).toMatchObject({ code: 0 });
  expect(await listKeys(next.clientUrl)).toEqual(["a", "b"]);
});

slowTest("readable files of another user keep no member from taking over", async () => {
  const { first, next } = await startPair("OnSync");
  for (const member of [first, next]) {
    const { name } = member;
    const create = `head -c 5000000 /dev/urandom >${name}.tar; cp -r ../data/meta ${name}.bak`;
    shell(member, `mkdir ../new; cd ../new; ${create}; chown -R 65534 .; mv * ../data`);
  }
  await put(first.clientUrl, "b", "2");
  await next.stop();
  next.startWith([], next.command("open:meta"), WITHOUT_PRIVILEGES);
  await next.untilCandidate();

  expect(await first.cli("switchover")).toMatchObject({ code: 0 });
  shell(next, "echo more >>alpha.tar; rm -r alpha.bak");
  await put(next.clientUrl, "c", "3");
  await first.untilCandidate();
  await next.end();

  await first.untilServing();
  expect(await listKeys(first.clientUrl)).toEqual(["a", "b", "c"]);
});

type Fault = readonly [what: string, durability: Durability, cause: string, cure: string];

test.each(
  variants<Fault>(
    [["a file of the log", "OnSync", "chmod 0 blocks/1", "chmod 644 blocks/1"]],
    [
      ["a folder of the log", "OnReply", "chmod 0 blocks", "chmod 755 blocks"],
      ["its database", "Async", "chmod 0 meta", "chmod 755 meta"],
      ["a folder that may be a new database", "OnReply", "mkdir -m 400 shard", "rmdir shard"],
    ],
  ),
)("a primary that can't read %s hands over (%s)", async (_what, durability, cause, cure) => {
  const { first, next } = await startPair(durability);

  const acknowledged = await first.writeDuring(async () => {
    shell(first, cause);
    await next.untilServing();
  });

  await put(next.clientUrl, "b", "2");
  expect(await listKeys(next.clientUrl)).toEqual(expect.arrayContaining(["a", ...acknowledged]));
  expect(existsSync(join(next.data, "blocks/1"))).toBe(true);
  await first.untilStatusShows(/denied/);
  shell(first, cure);
  await first.untilCandidate();
});
