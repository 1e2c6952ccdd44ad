import { setTimeout as sleep } from "node:timers/promises";
import { expect, jest, test } from "@jest/globals";
import { describeStore } from "../servers/describe-store.ts";
import { FaultProxy, type Fault } from "../servers/fault-proxy.ts";
import { StoreServer } from "../servers/server.ts";
import { newBucket } from "../servers/stores.ts";
import { ALL_TESTS } from "../tools/all-tests.ts";
import { freePort } from "../tools/free-port.ts";
import { until } from "../tools/wait.ts";
import { listKeys, put, tryPut } from "./key-value.ts";
import { KV_MASTER, type MemberOptions, type MemberProcess } from "./member-process.ts";
import { TestCluster } from "./test-cluster.ts";

// The simulator has the whole table (scenario SharedOutage).

jest.setTimeout(300_000);

const cluster = new TestCluster();

/** CI runs one cell, with shorter times than the defaults. */
const LEASE_SECONDS = ALL_TESTS ? 15 : 6;
/** The standby is back so much sooner, so that it would win a race. */
const LEAD_MS = 2000;
/** Long enough to count as an outage. */
const STALL_MS = 3000;

interface Machine {
  readonly member: MemberProcess;
  readonly proxy: FaultProxy;
}

type Step = (machine: Machine) => Promise<void> | void;

const fault =
  (kind: Fault): Step =>
  ({ proxy }) =>
    proxy.set(kind);
const denied = "<Error><Code>AccessDenied</Code><Message>Access Denied</Message></Error>";
const WITHOUT_BARRIER = ["env", "-u", "METAMASTER_URL", process.execPath, KV_MASTER];
const start: Step = ({ member }) =>
  member.start(...WITHOUT_BARRIER, "--db", member.database, "--port", "0");

const outages: Readonly<Record<string, readonly [begin: Step, end: Step]>> = {
  "the bucket": [fault({ kind: "reset" }), fault({ kind: "none" })],
  "the credentials": [
    fault({ kind: "answer", status: 403, body: denied }),
    fault({ kind: "none" }),
  ],
  "the bucket's puts": [fault({ kind: "stallPuts" }), fault({ kind: "none" })],
  "all processes": [({ member }) => member.end(), start],
  "all sidecars' time": [
    ({ member }) => member.signal("SIGSTOP"),
    ({ member }) => member.signal("SIGCONT"),
  ],
};

const cells = Object.keys(outages).flatMap((cause) =>
  ["with", "without"].map((successor) => ({ cause, successor })),
);

/** Starts a store. Returns a function that creates a member with its own link to that store. */
async function startStore(): Promise<
  (name: string, options: Partial<MemberOptions>) => Promise<Machine>
> {
  const server = await StoreServer.start("versitygw");
  cluster.endsWithTest({ end: () => server.stop() });
  const { url } = await newBucket(server);
  return async (name, options) => {
    const proxy = await FaultProxy.start(server.port);
    cluster.endsWithTest({ end: () => proxy.stop() });
    const store = { url, endpoint: proxy.endpoint };
    return { member: cluster.member(name, { ...options, store }), proxy };
  };
}

async function twoMachines(hasSuccessor: boolean): Promise<readonly [Machine, Machine]> {
  const create = await startStore();
  const machine = async (name: string, role: string): Promise<Machine> => {
    const { member, proxy } = await create(name, {
      lease: `${LEASE_SECONDS}s`,
      // These outages are about the writes that only the old primary has.
      durability: "Async",
      hasPeer: hasSuccessor,
    });
    await start({ member, proxy });
    await member.untilRole(role);
    return { member, proxy };
  };
  const machines = [await machine("alpha", "Primary"), await machine("beta", "Standby")] as const;
  if (hasSuccessor) await machines[0].member.untilLogs("The successor is beta");
  return machines;
}

/** Writes until a put fails or `signal` aborts, and returns the keys that it has acknowledged. */
async function writeRows(url: string, signal: AbortSignal): Promise<readonly string[]> {
  const keys: string[] = [];
  while (!signal.aborted && (await tryPut(url, `row${keys.length}`, "1", 5000)) === 200) {
    keys.push(`row${keys.length}`);
    await sleep(25);
  }
  return keys;
}

async function untilFollows(member: MemberProcess): Promise<void> {
  const follows = async (): Promise<boolean> =>
    (await member.problems())?.some(({ source }) => ["Bucket", "Follow"].includes(source)) ===
    false;
  await until(`${member.name} follows the log`, follows, { details: () => member.output });
}

/** Starts a primary and its successor, with the default `OnReply`. */
async function twoWithProxies(): Promise<readonly [Machine & { url: string }, Machine]> {
  const create = await startStore();
  const protect = async (name: string, role: string): Promise<Machine & { url: string }> => {
    const listen = `127.0.0.1:${await freePort()}`;
    const port = `${await freePort()}`;
    const more = [`proxy: [{ listen: "${listen}", master: "127.0.0.1:${port}" }]`];
    const { member, proxy } = await create(name, { lease: "15s", more: more.join("\n") });
    member.start(...WITHOUT_BARRIER, "--db", member.database, "--port", port);
    await member.untilRole(role);
    return { member, proxy, url: `http://${listen}` };
  };
  const alpha = await protect("alpha", "Primary");
  const beta = await protect("beta", "Standby");
  await alpha.member.untilLogs("The successor is beta");
  return [alpha, beta];
}

/** Ends the primary while the store is unavailable for a moment. */
async function loseDuringStall(alpha: Machine, beta: Machine): Promise<void> {
  for (const { proxy } of [alpha, beta]) await proxy.set({ kind: "reset" });
  await alpha.member.end();
  await sleep(STALL_MS);
  await beta.proxy.set({ kind: "none" });
}

describeStore("versitygw", "an outage that all members share", () => {
  test.each(ALL_TESTS ? cells : cells.slice(0, 1))(
    "of $cause loses no row of Async, $successor a successor",
    async ({ cause, successor }) => {
      const [alpha, beta] = await twoMachines(successor === "with");
      const [begin, end] = outages[cause] ?? [];
      const ended = new AbortController();
      const writing = writeRows(await alpha.member.masterUrl(), ended.signal);
      await sleep(1000);
      await Promise.all([begin?.(alpha), begin?.(beta), sleep(LEASE_SECONDS * 1000)]);
      await end?.(beta);
      await untilFollows(beta.member);
      await sleep(LEAD_MS);
      await end?.(alpha);
      ended.abort();
      const keys = await writing;
      const primary = await cluster.leadingPrimary();
      const rows = new Set(await listKeys(await primary.masterUrl()));
      expect(keys.length).toBeGreaterThan(0);
      expect(keys.filter((key) => !rows.has(key)).length).toBe(0);
      expect(primary.name).toBe("alpha");
    },
  );

  test("gives a lost primary a head start if nothing has shown that it is protected", async () => {
    const [alpha, beta] = await twoWithProxies();
    const isIdle = async (): Promise<boolean> => {
      const writes: { state?: string } =
        (await alpha.member.status())?.["acknowledgedWrites"] ?? {};
      return writes.state === "Idle";
    };
    await until("the master is idle", isIdle);
    // The next ping tells the successor.
    await sleep(1000);

    await loseDuringStall(alpha, beta);
    await beta.member.untilLogs("alpha may have writes that the log lacks");
  });

  test("gives a lost primary no head start if its master is protected", async () => {
    const [alpha, beta] = await twoWithProxies();
    await put(alpha.url, "first", "1");
    await alpha.member.untilStatusShows(/Acknowledged writes are/);
    // The next ping tells the successor.
    await sleep(1000);

    await put(alpha.url, "last", "1");
    await loseDuringStall(alpha, beta);

    await beta.member.untilRole("Primary");
    expect(beta.member.output).not.toContain("alpha may have writes that the log lacks");
    expect(await listKeys(await beta.member.masterUrl())).toEqual(["first", "last"]);
  });

  if (ALL_TESTS) {
    test("ends with a takeover if the primary doesn't return", async () => {
      const [alpha, beta] = await twoMachines(true);
      await Promise.all([alpha, beta].map(({ proxy }) => proxy.set({ kind: "reset" })));
      await sleep(LEASE_SECONDS * 1000);
      await alpha.member.end();
      await beta.proxy.set({ kind: "none" });
      await beta.member.untilLogs("alpha may have writes that the log lacks. Taking over in");
      expect((await cluster.laterPrimary()).name).toBe("beta");
    });
  }
});
