import { setTimeout as sleep } from "node:timers/promises";
import { once } from "node:events";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import { afterEach, beforeEach, describe, expect, jest, test } from "@jest/globals";
import { BucketUnsafe, probeBucket } from "../../sidecar/src/bucket/probe.ts";
import { put } from "../cli/key-value.ts";
import type { MemberProcess } from "../cli/member-process.ts";
import { TestCluster } from "../cli/test-cluster.ts";
import { open, bucketDeps, useTestCredentials } from "../servers/stores.ts";
import { listenLocally } from "../tools/local-server.ts";

// The members may be slow on a busy machine.
jest.setTimeout(60_000);

type Flaw = "none" | "ignores the condition" | "several winners under concurrency";

/** The S3 requests of the conformance check, implemented correctly or with a flaw. */
class FlawedStore {
  readonly #objects = new Map<string, Buffer>();
  flaw: Flaw;
  readonly #server: Server;

  constructor(flaw: Flaw) {
    this.flaw = flaw;
    this.#server = createServer((request, response) => {
      this.#answer(request, response).catch((error: unknown) =>
        response.destroy(error instanceof Error ? error : undefined),
      );
    });
  }

  async start(): Promise<string> {
    return `http://${await listenLocally(this.#server)}`;
  }

  keys(prefix: string): readonly string[] {
    return [...this.#objects.keys()].filter((key) => key.startsWith(prefix)).toSorted();
  }

  async stop(): Promise<void> {
    this.#server.closeAllConnections();
    this.#server.close();
    await once(this.#server, "close");
  }

  async #answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const url = new URL(request.url ?? "/", "http://x");
    const chunks: Buffer[] = [];
    for await (const chunk of request as AsyncIterable<Buffer>) chunks.push(chunk);
    const key = url.pathname.slice("/bucket/".length);
    if (request.method === "PUT") return this.#put(request, response, key, Buffer.concat(chunks));
    if (request.method === "DELETE") {
      this.#objects.delete(key);
      response.writeHead(204).end();
    } else if (url.searchParams.has("list-type")) {
      this.#list(url.searchParams, response);
    } else {
      this.#get(request, response, key);
    }
  }

  async #put(
    request: IncomingMessage,
    response: ServerResponse,
    key: string,
    body: Buffer,
  ): Promise<void> {
    const conditional =
      request.headers["if-none-match"] === "*" && this.flaw !== "ignores the condition";
    if (conditional && this.#objects.has(key)) {
      response.writeHead(412, { "content-type": "application/xml" });
      response.end("<Error><Code>PreconditionFailed</Code><Message>there</Message></Error>");
      return;
    }
    // A pause between the check and the write lets several creates win.
    if (this.flaw === "several winners under concurrency") await sleep(2);
    this.#objects.set(key, body);
    response.writeHead(200, { etag: '"x"' }).end();
  }

  #get(request: IncomingMessage, response: ServerResponse, key: string): void {
    const bytes = this.#objects.get(key);
    if (bytes === undefined) {
      response.writeHead(404, { "content-type": "application/xml" });
      response.end(
        request.method === "HEAD"
          ? undefined
          : "<Error><Code>NoSuchKey</Code><Message>none</Message></Error>",
      );
      return;
    }
    const range = /^bytes=(\d+)-(\d+)$/.exec(request.headers.range ?? "");
    const part = range === null ? bytes : bytes.subarray(Number(range[1]), Number(range[2]) + 1);
    const ranged =
      range === null ? {} : { "content-range": `bytes ${range[1]}-${range[2]}/${bytes.length}` };
    response.writeHead(range === null ? 200 : 206, { "content-length": part.length, ...ranged });
    response.end(request.method === "HEAD" ? undefined : part);
  }

  #list(query: URLSearchParams, response: ServerResponse): void {
    const after = query.get("start-after") ?? "";
    const prefix = query.get("prefix") ?? "";
    const limit = Number(query.get("max-keys") ?? 1000);
    const keys = [...this.#objects.keys()]
      .filter((key) => key.startsWith(prefix) && key > after)
      .toSorted();
    const items = keys
      .slice(0, limit)
      .map(
        (key) =>
          `<Contents><Key>${key}</Key><Size>${this.#objects.get(key)?.length}</Size></Contents>`,
      );
    response.writeHead(200, { "content-type": "application/xml" });
    response.end(
      `<ListBucketResult><IsTruncated>${keys.length > limit}</IsTruncated>${items.join("")}</ListBucketResult>`,
    );
  }
}

describe("the conformance check", () => {
  let store: FlawedStore | undefined;
  afterEach(() => store?.stop());

  async function failedSteps(flaw: Flaw): Promise<string[]> {
    useTestCredentials();
    store = new FlawedStore(flaw);
    const bucket = await open({ url: "s3://bucket/p", endpoint: await store.start() });
    const error: unknown = await probeBucket(
      bucket,
      bucketDeps,
      new AbortController().signal,
    ).catch((thrown: unknown) => thrown);
    await bucket.close();
    if (error instanceof BucketUnsafe) {
      return error.report.steps.filter(({ ok }) => !ok).map(({ name }) => name);
    }
    if (error instanceof Error) throw error;
    return [];
  }

  test("accepts a store without a flaw", async () => {
    expect(await failedSteps("none")).toEqual([]);
  });

  test("refuses a store that ignores If-None-Match", async () => {
    expect(await failedSteps("ignores the condition")).toEqual([
      "a create of an existing key is rejected",
      "exactly one of several concurrent creates succeeds",
    ]);
  });

  test("refuses a store where several concurrent creates win", async () => {
    expect(await failedSteps("several winners under concurrency")).toEqual([
      "exactly one of several concurrent creates succeeds",
    ]);
  });
});

describe("a store that becomes unsafe", () => {
  const cluster = new TestCluster();
  let store: FlawedStore;

  beforeEach(() => {
    store = new FlawedStore("none");
  });
  afterEach(async () => {
    await store.stop();
  });

  function member(name: string, endpoint: string): MemberProcess {
    useTestCredentials();
    return cluster.member(name, { lease: "60s", store: { url: "s3://bucket/p", endpoint } });
  }

  test.each(["a new member", "the last primary"])(
    "makes %s exit before it writes to the log",
    async (who) => {
      const endpoint = await store.start();
      const first = member("alpha", endpoint);
      first.startKeyValueMaster();
      await put(await first.masterUrl(), "a", "1");
      await first.stop();
      const before = store.keys("p/log/");
      expect(before.length).toBeGreaterThan(1);
      store.flaw = "ignores the condition";
      const next = who === "a new member" ? member("beta", endpoint) : first;
      next.startKeyValueMaster();
      expect((await next.ended)?.code).toBe(4);
      expect(next.output).toContain("is not safe to use");

      expect(store.keys("p/log/")).toEqual(before);
    },
  );
});
