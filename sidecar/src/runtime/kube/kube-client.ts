import type { IncomingMessage } from "node:http";
import type { Clock } from "../../base/clock.ts";
import { withDeadline, type Deadline } from "../../base/concurrency/deadline.ts";
import { Scope } from "../../base/concurrency/scope.ts";
import { HttpTransport, type HttpRequest } from "../../base/http-transport.ts";
import { fieldsOf, tryParseJson, isObject } from "../../base/text/json.ts";
import { readText } from "../../base/text/read-text.ts";
import type { KubeAccess } from "./kube-access.ts";
import {
  responseError,
  connectionError,
  unexpectedResponse,
  timeoutError,
  type KubeCall,
} from "./kube-errors.ts";
import { pathOf, type KubeResource } from "./kube-resource.ts";
import { watchEvents, type WatchEvent } from "./watch-events.ts";

/** A Kubernetes object as parsed JSON, whose fields are not validated. */
export type KubeObject = Readonly<Record<string, unknown>>;

/** The settings of a `KubeClient`. */
export interface KubeClientConfig {
  readonly userAgent: string;
  /** The timeout of a call. For a watch, it limits the time until the response begins. */
  readonly callMs: number;
}

const answerBytesMax = 4 << 20;
const maxSockets = 8;

/**
 * A client for the few calls of the Kubernetes API that a sidecar needs. Each call makes one
 * attempt, with a timeout. It rejects with an error from kube-errors.ts, or with the reason of its
 * aborted signal.
 */
export class KubeClient {
  readonly #access: KubeAccess;
  readonly #clock: Clock;
  readonly #config: KubeClientConfig;
  #transport: { readonly ca: string; readonly http: HttpTransport } | undefined;

  constructor(access: KubeAccess, config: KubeClientConfig, clock: Clock) {
    this.#access = access;
    this.#config = config;
    this.#clock = clock;
  }

  /** Returns the namespace of this pod. */
  get namespace(): string {
    return this.#access.namespace;
  }

  /** Reads an object. Rejects with `KubeNotFound` if it doesn't exist. */
  get(resource: KubeResource, signal: AbortSignal): Promise<KubeObject> {
    return this.#requestObject(
      { verb: "get", resource },
      { method: "GET", url: this.#url(resource) },
      signal,
    );
  }

  /**
   * Creates an object and returns it as stored. Rejects with `KubeConflict` if it exists.
   *
   * The request is a PUT, because RBAC can't limit a POST to one name. So this works only for kinds
   * that an update can create, such as Leases.
   */
  create(resource: KubeResource, object: KubeObject, signal: AbortSignal): Promise<KubeObject> {
    const { metadata } = object;
    const body = {
      ...object,
      // No object has the version 1, so an existing object causes a conflict.
      metadata: { ...fieldsOf(metadata), resourceVersion: "1" },
    };
    const url = this.#url(resource);
    return this.#requestObject({ verb: "create", resource }, { method: "PUT", url, body }, signal);
  }

  /**
   * Replaces an object and returns it as stored. If `body` has a `metadata.resourceVersion`,
   * rejects with `KubeConflict` if the object has changed since that version.
   */
  update(resource: KubeResource, body: KubeObject, signal: AbortSignal): Promise<KubeObject> {
    return this.#requestObject(
      { verb: "update", resource },
      { method: "PUT", url: this.#url(resource), body },
      signal,
    );
  }

  /** Applies a JSON merge patch (RFC 7386) to an object, and returns the result. */
  patch(resource: KubeResource, body: KubeObject, signal: AbortSignal): Promise<KubeObject> {
    const type = "application/merge-patch+json";
    return this.#requestObject(
      { verb: "patch", resource },
      { method: "PATCH", url: this.#url(resource), body, type },
      signal,
    );
  }

  /** Deletes an object. `options` are fields of DeleteOptions, such as `preconditions`. */
  remove(resource: KubeResource, options: KubeObject, signal: AbortSignal): Promise<KubeObject> {
    const body = { kind: "DeleteOptions", apiVersion: "v1", ...options };
    return this.#requestObject(
      { verb: "delete", resource },
      { method: "DELETE", url: this.#url(resource), body },
      signal,
    );
  }

  /**
   * Yields the changes of one object after `resourceVersion`. The server ends the watch after
   * `forMs`, or earlier. Throws `KubeWatchExpired` if the version is too old. The caller must then
   * get the object again, and watch from its current version.
   */
  async *watch(
    resource: KubeResource & { readonly name: string },
    { resourceVersion, forMs }: { readonly resourceVersion: string; readonly forMs: number },
    signal: AbortSignal,
  ): AsyncGenerator<WatchEvent> {
    const { name, ...collection } = resource;
    const url = this.#url(collection);
    url.searchParams.set("watch", "true");
    url.searchParams.set("allowWatchBookmarks", "true");
    url.searchParams.set("fieldSelector", `metadata.name=${name}`);
    url.searchParams.set("resourceVersion", resourceVersion);
    url.searchParams.set("timeoutSeconds", String(Math.max(1, Math.round(forMs / 1000))));

    const call: KubeCall = { verb: "watch", resource };
    signal.throwIfAborted();
    const scope = new Scope(signal);
    try {
      const { callMs } = this.#config;
      const answer = await withDeadline(this.#deadline(call, signal), async (opening) => {
        const cut = (): void => scope.abort(opening.reason);
        opening.addEventListener("abort", cut, { once: true });
        const opened = await this.#send(call, { method: "GET", url }, scope.signal);
        opening.removeEventListener("abort", cut);
        return opened;
      });

      scope.signal.addEventListener("abort", () => answer.destroy(), { once: true });
      yield* watchEvents(call, answer, { clock: this.#clock, silentMs: forMs + callMs, signal });
    } catch (error) {
      signal.throwIfAborted();
      throw connectionError(call, error);
    } finally {
      scope.abort(new Error("the watch has ended"));
    }
  }

  /** Closes the connections to the API server. A later call opens new ones. */
  close(): void {
    this.#transport?.http.close();
    this.#transport = undefined;
  }

  #url(resource: KubeResource): URL {
    return new URL(pathOf(resource), this.#access.url);
  }

  /** Sends a request within the call timeout, and returns the JSON object of the response. */
  async #requestObject(call: KubeCall, request: Request, signal: AbortSignal): Promise<KubeObject> {
    try {
      return await withDeadline(this.#deadline(call, signal), async (inner) => {
        const answer = await this.#send(call, request, inner);
        const body = tryParseJson(await readAll(call, answer, inner));
        if (!isObject(body)) throw unexpectedResponse(call, "is not a JSON object");
        return body;
      });
    } catch (error) {
      signal.throwIfAborted();
      throw connectionError(call, error);
    }
  }

  /** Returns the options with which `withDeadline` throws `KubeTimeout` after `callMs`. */
  #deadline(call: KubeCall, signal: AbortSignal): Deadline {
    const { callMs } = this.#config;
    const error = (): Error => timeoutError(call, callMs);
    return { clock: this.#clock, signal, ms: callMs, timeoutError: error };
  }

  /**
   * Sends a request with the bearer token, and returns the response with its body unread. Throws
   * unless the status is 2xx.
   */
  async #send(call: KubeCall, request: Request, signal: AbortSignal): Promise<IncomingMessage> {
    const { method, url, body, type = "application/json" } = request;
    const [http, token] = await Promise.all([this.#ensureTransport(), this.#access.token()]);
    const headers = {
      accept: "application/json",
      authorization: `Bearer ${token}`,
      "user-agent": this.#config.userAgent,
      ...(body === undefined ? {} : { "content-type": type }),
    };
    const bytes = body === undefined ? {} : { body: [Buffer.from(JSON.stringify(body))] };

    const answer = await http.send({ method, url, headers, signal, ...bytes });
    const status = answer.statusCode ?? 0;
    if (status >= 200 && status < 300) return answer;
    const text = await readAll(call, answer, signal);
    throw responseError(call, status, tryParseJson(text), answer.headers["retry-after"]);
  }

  /** Returns the connection pool. If the CA has changed, closes the pool and creates a new one. */
  async #ensureTransport(): Promise<HttpTransport> {
    const ca = await this.#access.ca();
    if (this.#transport?.ca !== ca) {
      this.#transport?.http.close();
      this.#transport = { ca, http: new HttpTransport({ ca, maxSockets }) };
    }
    return this.#transport.http;
  }
}

interface Request {
  readonly method: HttpRequest["method"];
  readonly url: URL;
  readonly body?: KubeObject;
  readonly type?: string;
}

/**
 * Reads the body of a response as text. Throws `KubeAnswerInvalid` above 4 MiB, and destroys the
 * response if `signal` aborts.
 */
async function readAll(
  call: KubeCall,
  answer: IncomingMessage,
  signal: AbortSignal,
): Promise<string> {
  const onAbort = (): void => {
    answer.destroy();
  };
  signal.addEventListener("abort", onAbort, { once: true });
  try {
    const text = await readText(answer, answerBytesMax);
    if (text === undefined) throw unexpectedResponse(call, `has more than ${answerBytesMax} bytes`);
    return text;
  } finally {
    signal.removeEventListener("abort", onAbort);
  }
}
