import { execFile } from "node:child_process";
import { mkdtempSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { promisify } from "node:util";
import { Admin } from "@platformatic/kafka";
import { type Binding } from "../rocksdb/other-languages.ts";
import { GuardedProcess } from "../servers/guarded-process.ts";
import { freePort } from "../tools/free-port.ts";
import { until } from "../tools/wait.ts";

const run = promisify(execFile);

/** The broker and the libraries that it needs. */
export const kafka: Binding = {
  name: "kafka-4.1.2",
  download: (folder) => [
    "mvn",
    "--quiet",
    "--batch-mode",
    `--file=${resolve("e2e/changes/pom.xml")}`,
    "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies",
    `-DoutputDirectory=${folder}`,
  ],
};

export interface Broker {
  readonly address: string;
  readonly end: () => Promise<void>;
}

/** Starts a broker that is its own controller. `libraries` is the folder of `installBinding`. */
export async function startBroker(libraries: string): Promise<Broker> {
  const folder = mkdtempSync(join(tmpdir(), "metamaster-kafka-"));
  const address = `127.0.0.1:${await freePort()}`;
  const controller = `127.0.0.1:${await freePort()}`;
  const settings = join(folder, "server.properties");
  const lines = [
    "node.id=1",
    "process.roles=broker,controller",
    `listeners=PLAINTEXT://${address},CONTROLLER://${controller}`,
    "controller.listener.names=CONTROLLER",
    `controller.quorum.voters=1@${controller}`,
    `log.dirs=${folder}/data`,
    "log.cleaner.enable=false",
    "group.initial.rebalance.delay.ms=0",
    "offsets.topic.num.partitions=1",
    "offsets.topic.replication.factor=1",
    "transaction.state.log.num.partitions=1",
    "transaction.state.log.replication.factor=1",
    "transaction.state.log.min.isr=1",
  ];
  writeFileSync(settings, lines.join("\n"));
  // These options halve the CPU time of its start.
  const java = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m", "-cp", `${libraries}/*`];
  const format = ["format", "--cluster-id=bWV0YW1hc3Rlci10ZXN0cw", `--config=${settings}`];
  await run("java", [...java, "kafka.tools.StorageTool", ...format]);
  const server = await GuardedProcess.start(["java", ...java, "kafka.Kafka", settings], {}, folder);
  const admin = new Admin({ clientId: "test", bootstrapBrokers: [address], retries: 0 });
  const answers = (): Promise<boolean> =>
    admin.metadata({ topics: [], forceUpdate: true }).then(
      ({ brokers }) => brokers.size > 0,
      () => false,
    );
  await until("Kafka answers", answers, { timeoutMs: 120_000, details: () => server.output });
  await admin.close();
  return { address, end: () => server.stop("remove") };
}
