/** Planned handovers on machines, as the clients behind the tutorial's HAProxy see them. */
import { setTimeout as sleep } from "node:timers/promises";
import { expect, jest, test } from "@jest/globals";
import { Redis } from "ioredis";
import type { StatusDocument } from "../../../api/src/status.ts";
import type { MemberProcess } from "../../cli/member-process.ts";
import { TestCluster } from "../../cli/test-cluster.ts";
import { ALL_TESTS, variants } from "../../tools/all-tests.ts";
import { freePort } from "../../tools/free-port.ts";
import { until } from "../../tools/wait.ts";
import { installKvrocks } from "../kvrocks.ts";
import { installMariadb } from "../mariadb.ts";
import * as clients from "./clients.ts";
import { Application, type Library } from "./clients.ts";
import { startHaproxy } from "./haproxy.ts";

jest.setTimeout(600_000);

const SWITCHOVERS = Number(process.env["SWITCHOVERS"] ?? (ALL_TESTS ? 5 : 2));
const cluster = new TestCluster();

interface Service {
  readonly name: string;
  /** Returns the command of a master that listens on this port of 127.0.0.1. */
  readonly command: (member: MemberProcess, port: number) => Promise<string[]>;
  readonly settings?: string;
  readonly prepare?: (port: number) => Promise<unknown>;
  readonly perRequest: (port: number) => Library;
  readonly pooled: (port: number, onError: (error: unknown) => void) => Library;
  /** The error of a pool that neither checks nor retries, if it takes a connection that is ending. */
  readonly lostRace?: string;
  /** Returns those of these keys that the server lacks. */
  readonly missing: (port: number, keys: readonly string[]) => Promise<string[]>;
}

function without(keys: readonly string[], found: readonly string[]): string[] {
  const present = new Set(found);
  return keys.filter((key) => !present.has(key));
}

const kvrocks: Service = {
  name: "Kvrocks",
  command: async ({ data }, port) => {
    return [await installKvrocks(), "--dir", data, "--port", `${port}`, "--log-dir", "stdout"];
  },
  perRequest: clients.redisPerRequest,
  pooled: clients.ioredis,
  missing: async (port, keys) => {
    const redis = new Redis(port, "127.0.0.1");
    return without(keys, await redis.keys("*").finally(() => redis.disconnect()));
  },
};

const http: Service = {
  name: "an HTTP server",
  command: async ({ keyValueCommand }, port) => {
    return ["env", "-u", "METAMASTER_URL", ...keyValueCommand.slice(0, -1), `${port}`];
  },
  perRequest: (port) => clients.httpFetch(port, true),
  pooled: (port) => clients.httpFetch(port, false),
  missing: async (port, keys) => {
    const lost = [];
    for (const key of keys) {
      const answer = await fetch(`http://127.0.0.1:${port}/kv/${key}`);
      const { value } = (await answer.json()) as { value?: string };
      if (value !== "1") lost.push(key);
    }
    return lost;
  },
};

const mariadb: Service = {
  name: "MariaDB",
  command: async ({ data, directory }, port) => {
    const usr = await installMariadb();
    const common = `--no-defaults --basedir=${usr} --datadir=${data} --user=root --skip-innodb --default-storage-engine=aria`;
    const install = `${usr}/bin/mariadb-install-db ${common} --auth-root-authentication-method=normal --skip-test-db`;
    const server = [
      `${usr}/sbin/mariadbd ${common} --bind-address=127.0.0.1 --port=${port} --skip-name-resolve`,
      `--socket=${directory}/sql.sock --pid-file=${directory}/sql.pid`,
      `--plugin-dir=${usr}/lib/mysql/plugin --plugin-load-add=ha_rocksdb.so --rocksdb=FORCE`,
      `--rocksdb-datadir=${data}/rocksdb --rocksdb-validate-tables=2`,
      "--rocksdb-manual-wal-flush=OFF",
    ].join(" ");
    return ["sh", "-c", `[ -d ${data}/mysql ] || ${install} >/dev/null; exec ${server}`];
  },
  settings: 'unproxied: ["unix:/**/sql.sock"]',
  prepare: async (port) => {
    await clients.sql(port, "CREATE DATABASE IF NOT EXISTS meta");
    await clients.sql(port, "CREATE TABLE meta.t (k VARBINARY(60) PRIMARY KEY) ENGINE=RocksDB");
  },
  perRequest: clients.mysqlPerRequest,
  pooled: clients.mysqlPool,
  lostRace: "Error: Connection lost: The server closed the connection.",
  missing: async (port, keys) => {
    const rows = (await clients.sql(port, "SELECT k FROM meta.t")) as { k: Buffer }[];
    return without(
      keys,
      rows.map(({ k }) => String(k)),
    );
  },
};

/** Starts three members with the default times, and HAProxy in front of them. */
async function startService(service: Service) {
  const machines = [];
  for (const name of ["m1", "m2", "m3"]) {
    const proxyPort = await freePort();
    const masterPort = await freePort();
    const httpPort = await freePort();
    const proxy = `proxy: [{ listen: "127.0.0.1:${proxyPort}", master: "127.0.0.1:${masterPort}" }]`;
    const more = `${proxy}\n${service.settings ?? ""}`;
    const environment = { METAMASTER_HTTP_REMOTE_ADDRESS: `127.0.0.1:${httpPort}` };
    const member = cluster.member(name, { more, lease: "15s", environment });
    const command = await service.command(member, masterPort);
    member.start(...command);
    await member.untilRole(name === "m1" ? "Primary" : "Standby");
    machines.push({ name, proxyPort, httpPort, member, command });
  }
  await service.prepare?.(machines[0]!.proxyPort);

  const { port } = cluster.endsWithTest(await startHaproxy(cluster.root, machines));
  // HAProxy takes all servers for healthy until it has checked them.
  await sleep(2000);
  return { machines, port };
}

/** Returns the primary if it has tails, and both standbys can take over. */
async function settledPrimary(): Promise<MemberProcess | undefined> {
  const all = (await Promise.all(cluster.members.map((member) => member.status()))) as (
    | StatusDocument
    | undefined
  )[];
  if (all.filter((status) => status?.canTakeOver === true).length < 2) return undefined;
  const index = all.findIndex(
    (each) => each?.role === "Primary" && each.successor?.hasTails === true,
  );
  return cluster.members[index];
}

function settled(): Promise<MemberProcess> {
  return until("the members have settled", settledPrimary, { timeoutMs: 120_000, intervalMs: 200 });
}

test.each(variants([kvrocks], [http, mariadb]))(
  "switchovers and a restart of the primary refuse no client of $name, and lose no write",
  async (service) => {
    const { machines, port } = await startService(service);
    const applications = [
      new Application("per request", () => service.perRequest(port)),
      new Application("pooled", (onError) => service.pooled(port, onError)),
    ].map((each) => cluster.endsWithTest(each));

    for (let round = 0; round < SWITCHOVERS; round++) {
      expect(await (await settled()).cli("switchover")).toMatchObject({ code: 0 });
      // Some rounds begin while the old primary still takes clients, and some after that.
      await sleep(round % 2 === 0 ? 1000 : 6000);
    }
    const primary = await settled();
    expect(await primary.stop()).toMatchObject({ code: 0 });
    primary.start(...machines.find(({ member }) => member === primary)!.command);
    await settled();

    for (const application of applications) await application.end();
    const [perRequest, pooled] = applications.map(({ errors }) => [...new Set(errors)]);
    expect(perRequest).toEqual([]);
    expect(pooled?.filter((error) => error !== service.lostRace)).toEqual([]);
    const keys = applications.flatMap((each) => each.keys);
    expect(Math.min(...applications.map((each) => each.keys.length))).toBeGreaterThan(100);
    expect(await service.missing(port, keys)).toEqual([]);
  },
);
