import { writeFileSync } from "node:fs";
import { readdirSync, rmSync } from "node:fs";
import {
  Admin,
  Consumer,
  FetchIsolationLevels,
  Producer,
  stringDeserializers,
  stringSerializers,
  type BaseOptions,
} from "@platformatic/kafka";
import { beforeAll, expect, jest, test } from "@jest/globals";
import { put } from "../cli/key-value.ts";
import { TestCluster } from "../cli/test-cluster.ts";
import { installBinding } from "../rocksdb/other-languages.ts";
import { ALL_TESTS } from "../tools/all-tests.ts";
import { freePort } from "../tools/free-port.ts";
import { until } from "../tools/wait.ts";
import { Background, linesAfter, outputOf, withoutResolved, type Line } from "./change-lines.ts";
import { kafka, startBroker } from "./kafka-broker.ts";

jest.setTimeout(300_000);

const FEEDER = new URL("../../examples/changes-to-kafka/main.ts", import.meta.url).pathname;
const KILLS = ALL_TESTS ? 10 : 1;
const topic = "meta";
const cluster = new TestCluster();
let libraries: string;

beforeAll(async () => {
  libraries = await installBinding(kafka);
}, 600_000);

/** Returns an array that grows with the committed messages of the topic. */
async function readTopic(client: BaseOptions): Promise<readonly Line[]> {
  const consumer = new Consumer({ ...client, groupId: "test", deserializers: stringDeserializers });
  cluster.endsWithTest({ end: () => consumer.close(true) });
  const messages = await consumer.consume({
    topics: [topic],
    mode: "earliest",
    autocommit: false,
    maxWaitTime: 200,
    isolationLevel: FetchIsolationLevels.READ_COMMITTED,
  });
  const lines: Line[] = [];
  messages.on("data", ({ value }) => lines.push(JSON.parse(value) as Line));
  return lines;
}

/** Does what a feeder does that is killed between its `resolved` line and its commit. */
async function leaveTransactionOpen(client: BaseOptions): Promise<void> {
  const transactionalId = `metamaster-changes-${topic}`;
  const options = { idempotent: true, transactionalId, serializers: stringSerializers };
  const producer = new Producer({ ...client, ...options });
  cluster.endsWithTest({ end: () => producer.close() });
  const value = JSON.stringify({ op: "resolved", cursor: "uncommitted" });
  const transaction = await producer.beginTransaction({ producerId: -1n, producerEpoch: -1 });
  await transaction.send({ messages: Array.from({ length: 100 }, () => ({ topic, value })) });
}

test("the topic has each change once, although feeders are killed, or run at the same time", async () => {
  const broker = cluster.endsWithTest(await startBroker(libraries));
  const client = {
    clientId: "test",
    bootstrapBrokers: [broker.address],
    timeout: 60_000,
    retries: 100,
    retryDelay: 200,
  };
  const admin = new Admin(client);
  cluster.endsWithTest({ end: () => admin.close() });
  await admin.createTopics({ topics: [topic], partitions: 1, replicas: 1 });
  const member = await cluster.start("alpha", "Primary", { lease: "15s" });
  const master = await member.masterUrl();
  // The log has the database once a write is acknowledged.
  await put(master, "first", "value");
  const copy = await outputOf(member, "restore", "--to", `${cluster.root}/copy`, "-o", "json");
  const { cursor } = JSON.parse(copy) as { cursor: string };
  const address = `127.0.0.1:${await freePort()}`;
  writeFileSync(`${cluster.root}/token`, "a-token-from-a-secret\n");
  const token = `--token-file=${cluster.root}/token`;
  const server = Background.changes(member, "--after", cursor, "--listen", address, token);
  await cluster.endsWithTest(server).untilPrints(address);
  const options = [
    `--url=http://${address}`,
    `--broker=${broker.address}`,
    `--topic=${topic}`,
    token,
  ];
  const startFeeder = (): Background => cluster.endsWithTest(new Background([FEEDER, ...options]));
  const lines = await readTopic(client);
  let rows = 0;
  const write = (): Promise<void> => put(master, `row-${rows++}`, "value");
  /** Returns while the feeder is busy with the last rows. */
  const feeds = async (feeder: Background): Promise<void> => {
    await feeder.untilPrints("feeding");
    const wanted = rows + 10;
    const probe = (): Promise<boolean> =>
      write().then(() => withoutResolved(lines).length > wanted);
    await until("new rows reach the topic", probe, { intervalMs: 5, details: () => feeder.err });
  };

  for (let kill = 0; kill < KILLS; kill++) {
    const feeder = startFeeder();
    await feeds(feeder);
    await feeder.end();
    await write();
    if (kill % 2 === 0) await leaveTransactionOpen(client);
  }
  const earlier = startFeeder();
  await feeds(earlier);
  const last = startFeeder();
  await feeds(last);
  expect((await earlier.exited)[0]).toBe(1);
  const details = (): string => last.err;
  await until("all rows are in the topic", () => withoutResolved(lines).length >= rows, {
    details,
  });
  expect(withoutResolved(lines)).toEqual(withoutResolved(await linesAfter(member, cursor)));

  // The topic now has rows that no longer exist, so no feeder may seem to be up to date.
  await member.stop();
  const folder = `${cluster.root}/bucket`;
  for (const name of readdirSync(folder)) rmSync(`${folder}/${name}`, { recursive: true });
  expect((await last.exited)[0]).toBe(1);
  expect(last.err).toContain("HistoryReplaced");
  expect((await server.exited)[0]).toBe(1);

  // As Kafka's retention would. To start again would repeat changes, or skip some.
  await admin.deleteRecords({
    topics: [{ name: topic, partitions: [{ partition: 0, offset: -1n }] }],
  });
  const lost = startFeeder();
  expect((await lost.exited)[0]).toBe(1);
  expect(lost.err).toContain("Kafka has deleted the last cursor");
});
