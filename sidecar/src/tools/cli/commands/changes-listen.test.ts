import { once } from "node:events";
import { rmSync, writeFileSync } from "node:fs";
import {
  get,
  type IncomingMessage,
  type OutgoingHttpHeaders,
  type RequestOptions,
} from "node:http";
import { text } from "node:stream/consumers";
import { afterAll, afterEach, beforeAll, beforeEach, expect, test } from "@jest/globals";
import { openSystem } from "../../../runtime/app/system.ts";
import { logKey } from "../../../log/format/entry.ts";
import { cursorOf } from "../../changes/change-cursor.ts";
import { runCli } from "../cli.ts";
import { StoredCluster } from "../testing/stored-cluster.ts";

let cluster: StoredCluster;
/** What the server has printed at its start. */
let printedNote = "";
let stop: (() => Promise<number>) | undefined;

beforeAll(async () => {
  cluster = await StoredCluster.create();
});
beforeEach(() => cluster.reset(true));
// Most tests leave a consumer connected.
afterEach(async () => {
  const code = await stop?.();
  stop = undefined;
  if (code !== undefined && code !== 0) throw new Error(`The server exited with ${code}`);
});
afterAll(() => cluster.world.close());

/** Starts the server, and returns its URL. */
function listen(...args: string[]): Promise<string> {
  const { promise, resolve } = Promise.withResolvers<string>();
  const interrupt = new AbortController();
  printedNote = "";
  const err = (note: string): void => {
    printedNote ||= note;
    resolve(/http:\S+/.exec(note)?.[0] ?? note);
  };
  const exited = runCli(
    ["changes", "--listen", "127.0.0.1:0", ...args],
    {
      streams: { out: err, err, isTerminal: false },
      environment: { METAMASTER_CONFIG: cluster.path("case/metamaster.yaml") },
      system: openSystem(),
      signal: interrupt.signal,
    },
    { onStop: () => undefined, onDefect: () => undefined, exit: () => undefined },
  );
  stop = () => {
    interrupt.abort();
    return exited;
  };
  return promise;
}

async function request(url: string, options: RequestOptions = {}): Promise<IncomingMessage> {
  const authorization = /Bearer \w+/.exec(printedNote)![0];
  const headers = { authorization, ...(options.headers as OutgoingHttpHeaders) };
  const [response] = await once(get(url, { agent: false, ...options, headers }), "response");
  return (response as IncomingMessage).on("error", () => undefined);
}

/** Reads up to `end`, and stays connected. */
async function readUntil(response: IncomingMessage, end: string): Promise<string> {
  let received = "";
  for await (const chunk of response.iterator({ destroyOnReturn: false })) {
    received += String(chunk);
    if (received.includes(end) && received.endsWith("\n\n")) break;
  }
  return received;
}

/** What `-o json` prints with these options, as events. */
async function eventsOf(...args: string[]): Promise<string> {
  const printed = await cluster.cli("changes", "-o", "json", ...args);
  return printed.text.replaceAll(/^.+$/gm, (line) => {
    const { cursor } = JSON.parse(line) as { cursor?: string };
    return `${cursor === undefined ? "" : `id: ${cursor}\n`}data: ${line}\n`;
  });
}

const idOfEnd = (): string => `id: ${cursorOf(cluster.end)}`;

test("each consumer gets the JSON lines after its own last event, with the command's filters", async () => {
  const start = ["--after", String(cluster.end.slot - 3)];
  const url = await listen(...start, "--op", "put");
  const first = await request(url);
  expect(first.headers["content-type"]).toBe("text/event-stream");
  const events = await readUntil(first, idOfEnd());
  expect(events).toBe(await eventsOf(...start, "--op", "put"));
  const cursor = /^id: (.*)$/m.exec(events)![1]!;
  const second = await request(url, { headers: { "last-event-id": cursor } });
  expect(await readUntil(second, idOfEnd())).toBe(await eventsOf("--after", cursor, "--op", "put"));
});

test("a consumer at the end of the log gets new changes, and a last event if the log is damaged", async () => {
  const { slot } = cluster.end;
  const expected = await eventsOf("--after", String(slot - 1));
  rmSync(cluster.fileOf(logKey(slot)));
  const response = await request(await listen("--after", String(slot - 1)));
  expect(response.statusCode).toBe(200);
  const key = logKey(slot);
  cluster.poke(key, await cluster.asStored(key, cluster.objects.get(key)!));
  expect(await readUntil(response, idOfEnd())).toBe(expected);
  cluster.poke(logKey(slot + 1), Buffer.from("no entry"));
  expect(await text(response)).toMatch(/^event: failure\ndata: {"code":.*}\n\n$/);
});

test.each<[string, () => RequestOptions, number, string]>([
  ["no cursor", () => ({ headers: { "last-event-id": "12" } }), 410, "CursorInvalid"],
  ["an empty cursor", () => ({ headers: { "last-event-id": "" } }), 410, "CursorInvalid"],
  [
    "the cursor of another cluster",
    () => ({ headers: { "last-event-id": `${cluster.end.slot}-00000000` } }),
    410,
    "CursorInvalid",
  ],
  [
    "a trimmed cursor",
    () => ({ headers: { "last-event-id": `${cluster.staleSlot}-00000000` } }),
    410,
    "TargetTooOld",
  ],
  [
    "a cursor after the end",
    () => ({ headers: { "last-event-id": "9999-00000000" } }),
    410,
    "CursorInvalid",
  ],
  ["a foreign Host", () => ({ headers: { host: "example.com" } }), 403, "HttpForbidden"],
  ["an Origin", () => ({ headers: { origin: "http://localhost" } }), 403, "HttpForbidden"],
  ["an empty token", () => ({ headers: { authorization: "Bearer " } }), 403, "HttpForbidden"],
  [
    "another token",
    () => ({ headers: { authorization: `Bearer ${"0".repeat(64)}` } }),
    403,
    "HttpForbidden",
  ],
  ["a query", () => ({ path: "/?key=a" }), 400, "HttpRequestInvalid"],
  ["another method", () => ({ method: "POST" }), 400, "HttpRequestInvalid"],
])("a request with %s is refused", async (_name, options, status, code) => {
  const response = await request(await listen(), options());
  expect([response.statusCode, JSON.parse(await text(response))]).toMatchObject([status, { code }]);
});

test("the token of --token-file is required, and is not printed", async () => {
  const token = "a-token-from-a-secret";
  writeFileSync(cluster.path("case/token"), `${token}\n`);
  const url = await listen("--token-file", cluster.path("case/token"));
  expect(printedNote).not.toContain(token);
  expect((await fetch(url)).status).toBe(403);
  expect((await request(url)).statusCode).toBe(403);
  const headers = { authorization: `Bearer ${token}` };
  expect((await request(url, { headers })).statusCode).toBe(200);
});

test.each(["", "short", "two words that are long enough"])(
  "the token %j is refused",
  async (token) => {
    writeFileSync(cluster.path("case/token"), token);
    const options = ["--listen", "127.0.0.1:0", "--token-file", cluster.path("case/token")];
    expect(await cluster.cli("changes", ...options)).toMatchObject({ code: 2 });
  },
);

test("a fifth consumer is refused until another one disconnects", async () => {
  const url = await listen();
  const streams = await Promise.all([1, 2, 3, 4].map(() => request(url)));
  expect(streams.map(({ statusCode }) => statusCode)).toEqual([200, 200, 200, 200]);
  expect(await text(await request(url))).toContain("TooManyConsumers");
  streams[0]!.destroy();
  let response = await request(url);
  while (response.resume().statusCode === 503) response = await request(url);
  expect(response.statusCode).toBe(200);
});

test.each([
  ["0.0.0.0:8402"],
  ["*:8402"],
  ["[::]:8402"],
  ["8402"],
  ["127.0.0.1:0", "--until", "1h"],
  ["127.0.0.1:0", "--summary", "1m"],
])("--listen %s is refused (%#)", async (...args) => {
  expect(await cluster.cli("changes", "--listen", ...args)).toMatchObject({ code: 2 });
});
