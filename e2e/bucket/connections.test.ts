import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import {
  afterAll,
  afterEach,
  beforeAll,
  beforeEach,
  describe,
  expect,
  jest,
  test,
} from "@jest/globals";
import type { Bucket } from "../../sidecar/src/bucket/bucket.ts";
import { bytesSource } from "../../sidecar/src/bucket/byte-source.ts";
import { hedged } from "../../sidecar/src/bucket/hedged-bucket.ts";
import { describeStore, sampledStores } from "../servers/describe-store.ts";
import { FaultProxy } from "../servers/fault-proxy.ts";
import { ForwardProxy } from "../servers/forward-proxy.ts";
import { accessKey, StoreServer } from "../servers/server.ts";
import { bucketDeps, newBucket, open } from "../servers/stores.ts";
import { TlsProxy } from "../servers/tls-proxy.ts";
import { until } from "../tools/wait.ts";

jest.setTimeout(120_000);

const PARALLEL = 16;
/** Azurite takes the account from the host name. */
const PROXIED_HOST = `${accessKey}.proxied.test`;
/** A ninth of the shortest lease. */
const REPEAT_MS_MIN = 111;
const ROUTES = [
  { scheme: "http", hasProxy: false },
  { scheme: "https", hasProxy: false },
  { scheme: "http", hasProxy: true },
  { scheme: "https", hasProxy: true },
];

function portOf(url: string): number {
  return Number(new URL(url).port);
}

/** Stops the timers, so that no connection counts as idle only because the machine is slow. */
function stopTimers(): void {
  jest.useFakeTimers({ doNotFake: ["nextTick", "setImmediate", "queueMicrotask", "Date"] });
}

async function putInParallel(bucket: Bucket, folder: string): Promise<void> {
  const puts = Array.from({ length: PARALLEL }, (_, index) =>
    bucket.put(`${folder}/${index}`, bytesSource(Buffer.alloc(1024)), {}),
  );
  await Promise.all(puts);
}

for (const name of sampledStores) {
  describeStore(name, `connections to ${name}`, () => {
    const forwardProxy = new ForwardProxy();
    let folder: string;
    let server: StoreServer;
    let tlsProxy: TlsProxy;

    beforeAll(async () => {
      folder = mkdtempSync(join(tmpdir(), "mm-connections-"));
      server = await StoreServer.start(name);
      tlsProxy = await TlsProxy.start(portOf(server.endpoint), mkdtempSync(join(folder, "tls-")));
      await forwardProxy.start(folder);
      forwardProxy.hosts.set(PROXIED_HOST, portOf(server.endpoint));
    });

    afterAll(async () => {
      forwardProxy.stop();
      await tlsProxy.stop();
      await server.stop();
      rmSync(folder, { recursive: true });
    });

    describe.each(ROUTES)("over $scheme, with a proxy: $hasProxy", ({ scheme, hasProxy }) => {
      /** The first hop of every connection. */
      let firewall: FaultProxy;
      let bucket: Bucket;

      beforeEach(async () => {
        const { url } = await newBucket(server);
        if (hasProxy) {
          firewall = await FaultProxy.start(portOf(forwardProxy.url));
          const proxyUrl = new URL(forwardProxy.url);
          proxyUrl.port = String(portOf(firewall.endpoint));
          const proxies = { http_proxy: proxyUrl.href, https_proxy: proxyUrl.href };
          jest.replaceProperty(process, "env", { ...process.env, ...proxies });
          const endpoint = `${scheme}://${PROXIED_HOST}`;
          const forcePathStyle = name !== "azurite";
          bucket = await open({ url, endpoint, forcePathStyle, caFile: forwardProxy.caFile });
        } else {
          const target = scheme === "https" ? tlsProxy : server;
          firewall = await FaultProxy.start(portOf(target.endpoint));
          const endpoint = firewall.endpoint.replace("http", scheme);
          bucket = await open({ url, endpoint, caFile: tlsProxy.caFile });
        }
      });

      afterEach(async () => {
        jest.useRealTimers();
        jest.restoreAllMocks();
        await bucket.close();
        await firewall.stop();
      });

      test("a burst reuses its connections, and leaves only two of them open", async () => {
        stopTimers();
        for (let wave = 0; wave < 6; wave++) await putInParallel(bucket, `wave-${wave}`);
        expect(firewall.connections).toBeLessThan(2 * PARALLEL);

        jest.advanceTimersByTime(REPEAT_MS_MIN);
        jest.useRealTimers();
        await until("the surplus connections are closed", () => firewall.open <= 2);
      });

      test("a trickle of requests doesn't keep the connections of a burst open", async () => {
        stopTimers();
        await putInParallel(bucket, "burst");
        for (let request = 0; request < 25; request++) {
          jest.advanceTimersByTime(50);
          await bucket.put(`trickle/${request}`, bytesSource(Buffer.from("x")), {});
        }

        jest.useRealTimers();
        await until("the surplus connections are closed", () => firewall.open <= 2);
      });

      test("a repeated request succeeds after a firewall forgot a burst's connections", async () => {
        const repeating = hedged(bucket, {
          clock: bucketDeps.clock,
          repeatMsMax: REPEAT_MS_MIN,
          onRepeat: () => undefined,
        });
        // After a fast answer, the next request is repeated as early as it can be.
        await repeating.putIfAbsent("first", Buffer.from("x"), {});
        await putInParallel(bucket, "burst");

        firewall.silence();
        const put = repeating.putIfAbsent("next", Buffer.from("x"), { deadlineMs: 30_000 });
        expect(await put).toBe("created");
      });
    });
  });
}
