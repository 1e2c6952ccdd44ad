import { execFileSync, spawn, type ChildProcess } from "node:child_process";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { beforeEach, describe, expect, test } from "@jest/globals";
import { variants } from "../tools/all-tests.ts";
import { slowTest } from "../tools/slow-test.ts";
import { until } from "../tools/wait.ts";
import { listKeys, put } from "./key-value.ts";
import { KV_MASTER, METAMASTER, type CommandResult } from "./member-process.ts";
import { TestCluster } from "./test-cluster.ts";

// `metamaster copy-volumes` as a Job runs it. The old volumes `meta` and `journal` are mounted
// read-only below `old`, and the new volume is a small disk. Their roots belong to root and the
// pod's fsGroup.

const cluster = new TestCluster();
const FS_GROUP = 2000;

/** The options of setpriv for each identity that the Job can have. */
const USERS = {
  "the master's user": ["--reuid=1000", "--regid=1000", `--groups=${FS_GROUP}`],
  "root with three capabilities": ["--bounding-set=-all,+chown,+dac_override,+fowner"],
};
type User = keyof typeof USERS;

let member: ReturnType<TestCluster["member"]>;

beforeEach(() => {
  member = cluster.member("alpha", { more: "bootstrap: { type: Adopt }" });
  for (const volume of ["meta", "journal"]) {
    cluster.smallDisk(join(cluster.root, "old", volume), 64);
  }
  cluster.smallDisk(member.data, 16);
  shell(`
    chmod 755 . && ln -s alpha/data new
    for root in old/meta old/journal new/; do
      mkdir -m 700 $root/lost+found && chown 0:${FS_GROUP} $root && chmod 2775 $root
    done
    mkdir old/meta/db && cd old/meta/db && echo MANIFEST-000005 > CURRENT
    touch LOCK IDENTITY MANIFEST-000005 && head -c 3000000 /dev/urandom > 000007.sst && chown -R 1000 .`);
});

/** Runs a script as root in the test's folder, and returns its output. */
function shell(script: string): string {
  return execFileSync("sh", ["-ec", script], { cwd: cluster.root, encoding: "utf8" }).trim();
}

interface Job {
  readonly child: ChildProcess;
  readonly result: Promise<CommandResult>;
}

/** Starts the command in its own namespaces, where `old` is read-only. `tracer` wraps it. */
function startJob(user: User, args: readonly string[], tracer: readonly string[] = []): Job {
  // A user without privileges may not be allowed to reach Node.js or the project at their own paths.
  const script = `
    mkdir -p project && touch node && mount --bind "$1" node && mount --bind "$2" project
    shift 2
    for volume in old/*/; do ! mountpoint -q $volume || mount -o remount,bind,ro $volume; done
    exec "$@"`;
  const project = join(METAMASTER, "../../..");
  const command = ["./node", "project/sidecar/bin/metamaster.js", "copy-volumes", "-o", "json"];
  const child = spawn(
    "unshare",
    ["--mount", "sh", "-ec", script, "sh", process.execPath, project]
      .concat(tracer, "setpriv", USERS[user])
      .concat(command, "--source=old", args),
    { cwd: cluster.root },
  );

  let out = "";
  let err = "";
  child.stdout.on("data", (chunk: Buffer) => (out += chunk.toString()));
  child.stderr.on("data", (chunk: Buffer) => (err += chunk.toString()));
  const result = new Promise<CommandResult>((resolve) =>
    child.once("close", (code) => resolve({ code, out, err })),
  );
  return { child, result };
}

/** Returns a wrapper that injects a fault into the system calls on one path. */
function strace(at: string, inject: string): string[] {
  const path = join(cluster.root, at);
  return ["strace", "-f", "-o", "trace", "-P", path, `--inject=${inject}`];
}

function runJob(...args: string[]): Promise<CommandResult> {
  return startJob("the master's user", args).result;
}

/** Copies, and expects that to succeed. */
async function copy(user: User = "the master's user"): Promise<CommandResult> {
  const result = await startJob(user, ["--to=new"]).result;
  expect(result).toMatchObject({ code: 0 });
  return result;
}

/** Returns the JSON error at the end of the output, as the caller of the Job reads it. */
function errorOf({ err }: CommandResult): unknown {
  const json = /^\{$[^]*^\}$/m.exec(err.slice(-2048))?.[0];
  return json === undefined ? err : (JSON.parse(json) as { error: unknown }).error;
}

/** Describes each file of a tree that is data: its path, length, time and checksum. */
function dataIn(tree: string): string {
  const find = `find . \\( -name lost+found -o -name .metamaster \\) -prune -o -type f`;
  return shell(`cd ${tree}; ${find} -printf '%p %s %Ts ' -exec md5sum {} \\; | sort`);
}

/** Starts the example master without a sidecar, and returns its URL and a function to stop it. */
async function startOldMaster(): Promise<{ url: string; end: () => Promise<void> }> {
  const database = join(cluster.root, "old/journal/kv");
  // Its own PID namespace hides its lock from /proc/locks, as in another pod.
  const child = spawn(
    "unshare",
    ["--pid", "--kill-child", process.execPath, KV_MASTER, "--db", database, "--port", "0"],
    { env: { ...process.env, METAMASTER_URL: undefined } },
  );
  const closed = new Promise((resolve) => child.once("close", resolve));
  const end = async (): Promise<void> => {
    child.kill("SIGKILL");
    await closed;
  };
  cluster.endsWithTest({ end });

  let output = "";
  child.stdout.on("data", (chunk: Buffer) => (output += chunk.toString()));
  const url = await until("the old master listens", () => /listens on (\S+),/.exec(output)?.[1]);
  return { url, end };
}

// Dimensions: the kind of file, and who copies.
describe("the copy equals the old volumes, and the user who copies can use it", () => {
  /** Each `probe` runs in the new volume. `asRoot` is its output for root, if that differs. */
  const files = [
    {
      make: "echo x > plain; chown 1000:2000 plain; chmod 640 plain; touch -d @1500000000.25 plain",
      probe: "stat -c '%a %u:%g %.2Y' meta/plain",
      shows: "640 1000:2000 1500000000.25",
    },
    { make: "touch -d @-1000 early", probe: "stat -c %Y meta/early", shows: "-1000" },
    {
      make: "echo x > foreign; chown 7:2000 foreign; chmod 4060 foreign",
      probe: "stat -c '%a %u:%g' meta/foreign",
      shows: "660 1000:2000",
      asRoot: "4060 7:2000",
    },
    {
      make: "mkdir -p a/sealed; touch a/sealed/f; chown -R 1000 a; chmod 00550 a/sealed; touch -d @5 a/sealed",
      probe: "stat -c '%a %Y' meta/a/sealed",
      shows: "550 5",
    },
    {
      make: "true",
      probe: "stat -c '%A %u:%g' journal | tr s x",
      shows: "drwxrwxr-x 1000:2000",
      asRoot: "drwxrwxr-x 0:2000",
    },
    {
      make: "ln -s /journal/none link; chown -h 1000 link",
      probe: "stat -c '%u %N' meta/link | tr -d \\'",
      shows: "1000 meta/link -> /journal/none",
    },
    {
      make: "for n in 1 2 3 4 5 6 7 8 9; do mkdir c$n; ln db/000007.sst c$n/; done",
      probe: "stat -c %h meta/db/000007.sst",
      shows: "10",
    },
    {
      make: "echo x | dd of=sparse bs=1 seek=20000000 status=none; truncate -s 40M sparse",
      probe: "stat -c '%s %b' meta/sparse",
      shows: "41943040 8",
    },
    {
      make: "echo wal_dir=/opt/journal > db/OPTIONS-000006; touch ../journal/000004.log",
      probe: "cat meta/db/OPTIONS-000006",
      shows: "wal_dir=/opt/journal",
    },
    {
      make: "mkdir many; (cd many; seq 200 | xargs touch)",
      probe: "ls meta/many | wc -l",
      shows: "200",
    },
    {
      make: "mkfifo pipe; mkdir .metamaster; touch .metamaster/state.json",
      probe: "ls -A meta | grep -c 'pipe\\|metamaster\\|lost' || true",
      shows: "0",
    },
  ];

  const users = variants<User>(["the master's user"], ["root with three capabilities"]);
  test.each(users)("as %s, also when it replaces an earlier copy", async (user) => {
    for (const { make } of files) shell(`cd old/meta; ${make}`);
    shell("touch old/gone");
    await copy(user);
    shell("rm old/gone; echo newer > old/journal/added");

    const { out, err } = await copy(user);

    expect(dataIn("new")).toBe(dataIn("old"));
    const isRoot = user !== "the master's user";
    expect(files.map(({ probe }) => shell(`cd new; ${probe}`))).toEqual(
      files.map(({ shows, asRoot = shows }) => (isRoot ? asRoot : shows)),
    );
    expect(JSON.parse(out)).toEqual({ bytes: 44_943_087, files: 223, databases: ["meta/db"] });
    expect(err).toContain("Copied 42.9 MiB of 42.9 MiB");
    // The caller takes a last line that never changes for a command that hangs.
    for (const step of ["Checking the new", "Preparing", "Syncing", "Moving"]) {
      expect(err).toMatch(new RegExp(`${step}.*: \\d+ `));
    }
  });

  test("the owner of a single old volume gets the root of the new one", async () => {
    shell("chown 1000:1000 old/meta; chmod 00700 old/meta; chown 0:0 new/; chmod 00755 new/");
    const job = startJob("root with three capabilities", ["--source=old/meta", "--to=new"]);
    expect(await job.result).toMatchObject({ code: 0 });
    expect(shell("stat -c '%a %u:%g' new/")).toBe("755 1000:1000");
  });
});

// Dimensions: the obstacle, and whether the command only checks.
describe("an obstacle gives a clear error, and no data on either side changes", () => {
  const obstacles = [
    ["no database", "rm old/meta/db/CURRENT", "CopySourceInvalid", /no RocksDB database below/],
    ["only LevelDB", "rm old/meta/db/IDENTITY", "CopySourceInvalid", /no RocksDB database below/],
    ["an unreadable file", "install -m 600 /dev/null old/meta/f", "FileDenied", /read \S+meta\/f/],
    [
      "a `wal_dir` that no folder's name matches",
      "echo wal_dir=/opt/wal > old/meta/db/OPTIONS-000006; touch old/journal/000004.log",
      "WalElsewhere",
      /meta\/db has its WALs in \/opt\/wal/,
    ],
    ["an unreadable folder", "mkdir -m 700 old/meta/d", "FileDenied", /list \S+meta\/d/],
    ["a name that isn't UTF-8", "touch old/$(printf '\\377')", "CopySourceInvalid", /UTF-8/],
    [
      "too little space",
      "mount -o remount,size=2m new/",
      "CopyTargetTooSmall",
      /needs 2.88 MiB, .* only 2 MiB/,
    ],
    ["too few inodes", "mount -o remount,nr_inodes=8 new/", "CopyTargetTooSmall", /inodes/],
    ["a volume without fsGroup", "chown 0:0 new/", "FileDenied", /write to .*denied/],
    ["a read-only volume", "mount -o remount,ro new/", "FileDenied", /read-only/],
    ["foreign data", "echo x > new/notes", "TargetNotEmpty", /contains notes/],
    ["a file added to a copy", "echo x > new/notes", "TargetNotEmpty", /contains notes/, "copied"],
    ["a changed copy", "echo x >> new/meta/db/CURRENT", "TargetNotEmpty", /CURRENT was/, "copied"],
    ["a member's state", "touch new/.metamaster/state.json", "TargetNotEmpty", /member/, "copied"],
    ["a member's tail", "mkdir new/.metamaster/tail-files", "TargetNotEmpty", /member/, "copied"],
  ] as const;
  const cases = obstacles.flatMap(([what, make, code, message, before]) => {
    const check = { what, make, code, message, before, flags: ["--check"] };
    const real = { ...check, flags: [] };
    const isBasic = what === "too little space" || what === "a member's state";
    return isBasic ? variants([real], [check]) : variants([], [check, real]);
  });

  test.each(cases)("$what, with $flags", async ({ make, code, message, before, flags }) => {
    if (before === "copied") await copy();
    shell(make);
    const data = [dataIn("old"), dataIn("new")];

    const result = await runJob("--to=new", ...flags);

    expect(errorOf(result)).toMatchObject({ code, message: expect.stringMatching(message) });
    expect([dataIn("old"), dataIn("new")]).toEqual(data);
  });

  const limits = [
    {
      code: "DatabasePathTooLong",
      make: "d=old/more/$(printf %0200d/%0200d 0 0); mkdir -p $d; cp -r old/meta/db $d; touch $d/db/000008.log",
    },
    {
      code: "ExtraFilesTooMany",
      make: "mkdir old/more; cd old/more; seq 100000 | xargs touch",
    },
  ];
  test.each(variants(limits.slice(0, 1), limits.slice(1)))(
    "the check finds $code, unless those files are excluded",
    async ({ code, make }) => {
      shell(make);
      expect(errorOf(await runJob("--check"))).toMatchObject({ code });
      expect(await runJob("--check", "--exclude=more", "--exclude=*.pid")).toMatchObject({
        code: 0,
      });
    },
    300_000,
  );

  test("an error about a very long path still fits into a termination message", async () => {
    shell("d=old/$(printf %0250d/ 1 2 3 4 5 6 7 8 9); mkdir -p $d; install -m 600 /dev/null $d/f");
    expect(errorOf(await runJob("--check"))).toMatchObject({ code: "FileDenied" });
  });

  const usages = [
    { what: "a copy without --to", args: [] },
    { what: "a source inside the new volume", args: ["--source=new/meta", "--to=new"] },
  ];
  for (const { what, args } of usages) {
    slowTest(what, async () => {
      await copy();
      const data = dataIn("new");
      expect(errorOf(await runJob(...args))).toMatchObject({ code: "UsageInvalid" });
      expect(dataIn("new")).toBe(data);
    });
  }
});

test("the check for OnReply refuses manual_wal_flush, unless the database is excluded", async () => {
  const file = "old/meta/db/OPTIONS-000009";
  shell(`printf '[DBOptions]\\n  manual_wal_flush=false\\n' > ${file}`);
  expect((await runJob("--check", "--on-reply")).code).toBe(0);
  shell(`sed -i s/false/true/ ${file}`);
  expect(errorOf(await runJob("--check", "--on-reply"))).toMatchObject({
    code: "MasterUnsuited",
    message: expect.stringContaining("meta/db has manual_wal_flush"),
  });
  expect((await runJob("--check")).code).toBe(0);
  expect((await runJob("--check", "--on-reply", "--exclude=meta/db")).code).toBe(0);
});

slowTest(
  "a running master allows the check but not the copy, and a member adopts the later copy",
  async () => {
    const master = await startOldMaster();
    await put(master.url, "row", "value");
    const churn = spawn("sh", ["-c", "while :; do mkdir d; touch d/1 d/2 3; rm -r d 3; done"], {
      cwd: join(cluster.root, "old/meta"),
    });
    try {
      for (const args of [["--to=new"], []]) {
        const { out, err } = await runJob("--check", ...args);
        expect(out || err).toMatch(/"databases": \[\s+"journal\/kv",\s+"meta\/db"\s+\]/);
      }
    } finally {
      churn.kill("SIGKILL");
    }
    expect(dataIn("new")).toBe("");
    expect(errorOf(await runJob("--to=new"))).toMatchObject({
      code: "CopySourceInUse",
      message: expect.stringContaining("journal/kv/LOCK"),
    });

    await master.end();
    shell("rm -r old/meta/db");
    await copy();
    // The last `--db` counts.
    member.start(...member.keyValueCommand, "--db", `${member.data}/journal/kv`);
    expect(await listKeys(await member.masterUrl())).toEqual(["row"]);
  },
);

// Dimensions: what goes wrong and when, and whether the volume had an earlier copy. strace makes it
// happen at the first system call of some kind on one path.
describe("a member refuses an unfinished copy, and a repeat completes it", () => {
  const STAGED = "alpha/data/.metamaster/copy/unfinished";
  const TABLE = `${STAGED}/meta/db/000007.sst`;
  const faults = [
    { what: "a kill at a rename", at: `${STAGED}/journal`, inject: "/^rename:signal=KILL" },
    { what: "a kill at the other rename", at: `${STAGED}/meta`, inject: "/^rename:signal=KILL" },
    { what: "a full disk", at: TABLE, inject: "pwrite64:error=ENOSPC", code: "DiskFull" },
    { what: "a kill within a file", at: TABLE, inject: "pwrite64:signal=KILL" },
    { what: "a failed sync", at: TABLE, inject: "fsync:error=EIO", code: "FileSystemFailure" },
    {
      what: "a failed rename",
      at: `${STAGED}/journal`,
      inject: "/^rename:error=ENOSPC",
      code: "DiskFull",
    },
  ];
  const all = [false, true].flatMap((isRepeat) => faults.map((fault) => ({ ...fault, isRepeat })));

  async function expectRefusedUntilRepeated(): Promise<void> {
    const refusal = await member.cli("run", "--", "true");
    expect(refusal).toMatchObject({ code: 1, err: expect.stringContaining("CopyUnfinished") });
    await copy();
    expect(dataIn("new")).toBe(dataIn("old"));
    expect(existsSync(join(cluster.root, STAGED))).toBe(false);
  }

  test.each(variants(all.slice(0, 1), all.slice(1)))(
    "$what, with an earlier copy: $isRepeat",
    async ({ at, inject, code, isRepeat }) => {
      if (isRepeat) await copy();

      const result = await startJob("the master's user", ["--to=new"], strace(at, inject)).result;

      expect(result.code).not.toBe(0);
      if (code !== undefined) {
        expect(errorOf(result)).toMatchObject({ code });
        expect(shell("find new/ -type f")).toBe("");
      }
      await expectRefusedUntilRepeated();
    },
  );

  const meanwhile = [
    ["a write to the source", "echo x >> old/meta/db/MANIFEST-000005", "CopySourceInUse"],
    ["SIGTERM", "kill $(ls new/.metamaster/alive | cut -d- -f1)", "Interrupted"],
  ] as const;
  for (const [what, action, code] of variants([], meanwhile)) {
    test(`${what} during a slow copy, which shows its progress`, async () => {
      const slow = strace(TABLE, "pwrite64:delay_exit=1500ms");
      const job = startJob("the master's user", ["--to=new"], slow);
      await until("the copy has begun", () => existsSync(join(cluster.root, TABLE)));
      shell(`sleep 2.2; ${action}`);

      const result = await job.result;

      expect(errorOf(result)).toMatchObject({ code });
      expect(result.err).toMatch(/^Copied 1 MiB of 2.86 MiB/m);
      expect(shell("find new/ -type f")).toBe("");
      await expectRefusedUntilRepeated();
    });
  }
});
