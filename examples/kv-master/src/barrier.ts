import { Agent, request } from "node:http";

/** Requests barriers from the sidecar. A barrier succeeds once all previous writes are durable. */
export class BarrierClient {
  readonly #url: URL;
  readonly #agent = new Agent({ keepAlive: true, maxSockets: 16 });

  /** `sidecar` is the value of METAMASTER_URL. */
  constructor(sidecar: string) {
    this.#url = new URL("/v1/barrier", sidecar);
  }

  /** Requests a barrier. Resolves when all previous writes are durable, and rejects if it fails. */
  wait(): Promise<void> {
    return new Promise((resolve, reject) => {
      const call = request(this.#url, { method: "POST", agent: this.#agent }, (answer) => {
        let text = "";
        answer.setEncoding("utf8");
        answer.on("data", (chunk: string) => (text += chunk));
        answer.on("error", reject);
        answer.on("end", () => {
          if (answer.statusCode === 200) {
            resolve();
          } else {
            reject(
              new Error(`The barrier failed (HTTP ${answer.statusCode}): ${text.slice(0, 500)}`),
            );
          }
        });
      });
      call.on("error", reject);
      call.end();
    });
  }

  /** Closes the connections to the sidecar. */
  close(): void {
    this.#agent.destroy();
  }
}

/**
 * Combines concurrent barriers. All callers that arrive during a barrier share the next one,
 * because a barrier covers every write before its start.
 */
export class SharedBarrier {
  readonly #client: BarrierClient;
  #running: Promise<void> | undefined;
  #next: Promise<void> | undefined;

  constructor(client: BarrierClient) {
    this.#client = client;
  }

  /** Resolves when all previous writes are durable. Rejects if the shared barrier fails. */
  wait(): Promise<void> {
    if (this.#running === undefined) return this.#start();
    this.#next ??= this.#running.catch(() => undefined).then(() => this.#start());
    return this.#next;
  }

  /** Requests a barrier, and remembers it as the running one until it settles. */
  #start(): Promise<void> {
    this.#next = undefined;
    const done = this.#client.wait().finally(() => {
      if (this.#running === done) this.#running = undefined;
    });
    this.#running = done;
    return done;
  }
}
