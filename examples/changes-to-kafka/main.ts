/**
 * Copies the lines of `metamaster changes --listen` into partition 0 of a Kafka topic. Each Kafka
 * transaction ends with a `resolved` line, and a new feeder continues after the last one that was
 * committed. So a reader with `isolation.level=read_committed` gets each change once, in order.
 *
 * node main.js --broker HOST:PORT --topic TOPIC --token-file FILE [--url http://127.0.0.1:8402]
 */
import { readFileSync } from "node:fs";
import { inspect, parseArgs } from "node:util";
import { Producer, stringSerializers } from "@platformatic/kafka";
import { lastCursor } from "./last-cursor.ts";

/** The timeout of Kafka requests, which is also the longest time that a transaction may take. */
const TIMEOUT_MS = 60_000;

/** The server of `metamaster changes --listen`. */
interface Source {
  readonly url: string;
  readonly token: string;
}

/**
 * Subscribes to the change stream after `cursor`, and yields its JSON lines in batches as they
 * arrive. Throws when the stream ends or reports a failure.
 */
async function* subscribe(
  { url, token }: Source,
  cursor: string | undefined,
): AsyncGenerator<string[]> {
  const start = cursor === undefined ? {} : { "last-event-id": cursor };
  const headers = { authorization: `Bearer ${token}`, ...start };
  const response = await fetch(url, { headers });
  if (!response.ok || response.body === null) {
    throw new Error(`${url} answered ${response.status}: ${await response.text()}`);
  }

  let rest = "";
  for await (const text of response.body.pipeThrough(new TextDecoderStream())) {
    const events = (rest + text).split("\n\n");
    rest = events.pop() ?? "";
    const failure = events.find((event) => event.startsWith("event: failure"));
    if (failure !== undefined) throw new Error(`${url} reported ${failure}`);
    yield events.flatMap((event) => /^data: (.*)$/ms.exec(event)?.[1] ?? []);
  }
  throw new Error(`${url} ended the stream`);
}

const isResolved = (line: string): boolean =>
  (JSON.parse(line) as { op: string }).op === "resolved";

/**
 * Copies the change stream into the topic, from the last committed cursor, until an error occurs.
 */
async function feed(source: Source, broker: string, topic: string): Promise<void> {
  const client = {
    clientId: "metamaster-changes",
    bootstrapBrokers: [broker],
    timeout: TIMEOUT_MS,
    retries: 50,
    retryDelay: 200,
  };
  const producer = new Producer({
    ...client,
    idempotent: true,
    transactionalId: `metamaster-changes-${topic}`,
    serializers: stringSerializers,
  });

  // Begin before reading the cursor, because this fences an earlier feeder and aborts its open
  // transaction. Without the two options the client claims to be producer 0, and is fenced itself.
  let transaction = await producer.beginTransaction({ producerId: -1n, producerEpoch: -1 });
  const cursor = await lastCursor(client, topic);
  const position = cursor === undefined ? "from the start" : `after ${cursor}`;
  console.log(`feeding ${topic} ${position}`);

  const send = async (lines: readonly string[]): Promise<void> => {
    const messages = lines.map((value) => ({ topic, partition: 0, value }));
    if (messages.length > 0) await transaction.send({ messages });
  };
  for await (const lines of subscribe(source, cursor)) {
    const complete = lines.findLastIndex(isResolved) + 1;
    if (complete > 0) {
      await send(lines.slice(0, complete));
      await transaction.commit();
      transaction = await producer.beginTransaction();
    }
    await send(lines.slice(complete));
  }
}

try {
  const { values } = parseArgs({
    options: {
      url: { type: "string", default: "http://127.0.0.1:8402" },
      "token-file": { type: "string" },
      broker: { type: "string" },
      topic: { type: "string" },
    },
  });
  const { url, broker, topic, "token-file": tokenFile } = values;
  if (broker === undefined || topic === undefined || tokenFile === undefined) {
    throw new Error("pass --broker HOST:PORT, --topic TOPIC and --token-file FILE");
  }
  await feed({ url, token: readFileSync(tokenFile, "utf8").trim() }, broker, topic);
} catch (error) {
  // The next start repairs whatever this one leaves behind.
  console.error("changes-to-kafka:", inspect(error, { depth: 6 }));
  process.exit(1);
}
