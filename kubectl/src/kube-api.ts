import {
  spawn,
  type ChildProcess,
  type ChildProcessByStdio,
  type StdioOptions,
} from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { request, type IncomingMessage } from "node:http";
import { tmpdir } from "node:os";
import { join, resolve as resolvePath } from "node:path";
import type { Readable } from "node:stream";
import { messageOf } from "../../sidecar/src/base/errors.ts";
import { isObject, tryParseJson } from "../../sidecar/src/base/text/json.ts";
import { Failure, TimeoutFailure } from "./failure.ts";

/** Options that are passed to kubectl. */
export interface KubectlOptions {
  readonly namespace?: string;
  readonly context?: string;
  readonly kubeconfig?: string;
}

const REQUEST_MS_MAX = 15_000;
/** How long after its connections have broken the exit of `kubectl proxy` may be reported. */
const EXIT_NOTICE_MS = 1000;

interface RequestOptions {
  readonly timeoutMs?: number;
  readonly headers?: Readonly<Record<string, string>>;
}

interface RunOptions {
  readonly signal?: AbortSignal;
  /** Ignore the exit code if the command has printed something. */
  readonly anyExitCode?: boolean;
}

/**
 * A client of the API server. It sends requests through `kubectl proxy`, on a socket that only this
 * user can open. Every authentication method of kubectl therefore works, and the user signs in only
 * once.
 *
 * A request throws `ApiError` if it is refused, and `TimeoutFailure` after 15 s by default.
 */
export class KubeApi {
  readonly namespace: string;
  /** The options with which other kubectl commands reach the same namespace. */
  readonly flags: string;
  /** The same options as `flags`, as separate arguments. */
  readonly flagWords: readonly string[];
  readonly #command: readonly string[];
  readonly #proxy: KubectlProxy;
  /** Stops the proxy and deletes its socket. Also runs when this process exits. */
  readonly close: () => void;

  private constructor(command: readonly string[], namespace: string, proxy: KubectlProxy) {
    this.#command = command;
    this.namespace = namespace;
    this.flagWords = [...command.slice(1), "-n", namespace];
    this.flags = this.flagWords.join(" ");
    this.#proxy = proxy;
    this.close = proxy.close;
  }

  /**
   * Starts `kubectl proxy` on a temporary socket, and returns a client once the proxy listens. The
   * namespace defaults to that of kubectl's context. Throws a `Failure` if kubectl can't start.
   */
  static async open(options: KubectlOptions, program = "kubectl"): Promise<KubeApi> {
    const { context, kubeconfig } = options;
    const command = [
      program,
      ...(kubeconfig === undefined ? [] : ["--kubeconfig", resolvePath(kubeconfig)]),
      ...(context === undefined ? [] : ["--context", context]),
    ];

    const proxy = new KubectlProxy(command);
    try {
      const [namespace] = await Promise.all([
        options.namespace ?? currentNamespace(command),
        proxy.ensureRunning(),
      ]);
      return new KubeApi(command, namespace, proxy);
    } catch (error) {
      proxy.close();
      throw error;
    }
  }

  /**
   * Runs kubectl with this client's credentials and namespace, and returns its standard output.
   * Throws a `Failure` if kubectl fails.
   */
  async kubectl(args: readonly string[], options: RunOptions = {}): Promise<string> {
    return await run([...this.#command, "--namespace", this.namespace, ...args], options);
  }

  /** Starts kubectl with this client's credentials and namespace, and returns without waiting. */
  spawn(args: readonly string[], stdio: StdioOptions): ChildProcess {
    const [program = "", ...options] = this.#command;
    return spawn(program, [...options, "--namespace", this.namespace, ...args], { stdio });
  }

  /** Fetches an API path and returns the parsed JSON, without validating it. */
  async get<T>(path: string, options: RequestOptions = {}): Promise<T> {
    return JSON.parse(await this.text(path, options)) as T;
  }

  /** Fetches the list at an API path and returns its items. */
  async list<T>(path: string): Promise<T[]> {
    return (await this.get<{ items: T[] }>(path)).items;
  }

  /** Fetches an API path and returns the response body as text. */
  async text(path: string, options: RequestOptions = {}): Promise<string> {
    return await this.#request("GET", path, options);
  }

  /** Applies a JSON merge patch to the object at an API path. */
  async patch(path: string, change: object): Promise<void> {
    await this.#request("PATCH", path, {}, JSON.stringify(change));
  }

  /** Creates an object in the collection at `path`, and returns it as the API server stored it. */
  async create<T>(path: string, object: object): Promise<T> {
    return JSON.parse(await this.#request("POST", path, {}, JSON.stringify(object))) as T;
  }

  /** Deletes the object at an API path. `options` are Kubernetes' DeleteOptions. */
  async delete(path: string, options: object): Promise<void> {
    await this.#request("DELETE", path, {}, JSON.stringify(options));
  }

  /**
   * Like `#send`, but repeats the request if the proxy has exited. Ctrl-C also reaches the proxy,
   * and a command may then still have to start a master.
   */
  async #request(
    method: string,
    path: string,
    options: RequestOptions,
    body?: string,
  ): Promise<string> {
    const child = await this.#proxy.ensureRunning();
    try {
      return await this.#send(method, path, options, body);
    } catch (error) {
      const isCutOff = !(error instanceof ApiError || error instanceof TimeoutFailure);
      if (!isCutOff || !(await hasExited(child))) throw error;
      await this.#proxy.ensureRunning();
      return await this.#send(method, path, options, body);
    }
  }

  /**
   * Sends one HTTP request through the proxy, and returns the response body. Throws `ApiError` for
   * a status of 300 or more, and another `Failure` if no response arrives.
   */
  async #send(
    method: string,
    path: string,
    { timeoutMs = REQUEST_MS_MAX, headers }: RequestOptions,
    body?: string,
  ): Promise<string> {
    const type = method === "PATCH" ? "merge-patch+json" : "json";
    const { status, text } = await new Promise<Answer>((resolve, reject) => {
      const sent = request(
        {
          socketPath: this.#proxy.socket,
          method,
          path,
          signal: AbortSignal.timeout(timeoutMs),
          headers: {
            ...headers,
            host: "localhost",
            ...(body !== undefined && {
              "content-type": `application/${type}`,
              // Node.js would send the body of a DELETE request without its length.
              "content-length": Buffer.byteLength(body),
            }),
          },
        },
        (response) => {
          readAnswer(response).then(resolve, fail);
        },
      );
      sent.on("error", fail);
      sent.end(body);

      function fail(error: Error): void {
        reject(noResponseFailure(error, timeoutMs));
      }
    });

    if (status < 300) return text;
    throw new ApiError(status, text);
  }
}

/** A `kubectl proxy` on a temporary socket, which is started again if it has exited. */
class KubectlProxy {
  readonly #command: readonly string[];
  readonly #folder = mkdtempSync(join(tmpdir(), "metamaster-"));
  readonly socket = join(this.#folder, "api");
  #child: ChildProcess | undefined;
  /** Settles once the current process listens. Undefined while there is no process. */
  #listening: Promise<void> | undefined;
  #isClosed = false;

  constructor(command: readonly string[]) {
    this.#command = command;
    process.once("exit", this.close);
  }

  /** Stops the proxy for good, and deletes its socket. */
  readonly close = (): void => {
    process.off("exit", this.close);
    this.#isClosed = true;
    // If the spawn has failed there is no PID, and Node.js may send the signal to any process.
    if (this.#child?.pid !== undefined) this.#child.kill();
    rmSync(this.#folder, { recursive: true, force: true });
  };

  /**
   * Starts the proxy unless it runs or is closed, and returns its process. Throws a `Failure` if it
   * can't start.
   */
  async ensureRunning(): Promise<ChildProcess | undefined> {
    if (this.#isClosed) return undefined;
    this.#listening ??= this.#start();
    const child = this.#child;
    try {
      await this.#listening;
      return child;
    } catch (error) {
      // A terminal that closes sends its signal twice, and the second may hit the new process.
      if (child?.signalCode !== "SIGHUP") throw error;
      return await this.ensureRunning();
    }
  }

  async #start(): Promise<void> {
    const [program = "", ...options] = this.#command;
    const args = [...options, "proxy", "--append-server-path", `--unix-socket=${this.socket}`];
    const child = spawn(program, args, { stdio: ["inherit", "pipe", "pipe"] });
    this.#child = child;
    child.once("exit", () => {
      this.#listening = undefined;
    });
    await waitForProxy(program, child);
  }
}

/** Whether a process has exited. It waits a moment, because its connections break first. */
async function hasExited(child: ChildProcess | undefined): Promise<boolean> {
  if (child === undefined) return false;
  if (child.exitCode !== null || child.signalCode !== null) return true;
  const exit = once(child, "exit", { signal: AbortSignal.timeout(EXIT_NOTICE_MS) });
  return (await exit.catch(() => undefined)) !== undefined;
}

/** The API server, or the member behind it, refused a request. */
export class ApiError extends Failure {
  /** The HTTP status code. */
  readonly status: number;

  constructor(status: number, body: string) {
    const message = statusMessage(body);
    super(
      status === 403 ? `You lack a permission: ${message}` : message,
      status === 403
        ? "Ask an administrator of the Kubernetes cluster for it. The ClusterRole `edit` includes everything that this program needs."
        : "Check the connection with: kubectl get --raw /readyz",
    );
    this.status = status;
  }
}

/** Converts the error of a request that got no response to a `TimeoutFailure` or a `Failure`. */
function noResponseFailure(error: Error, timeoutMs: number): Error {
  const isTimeout = error.name === "TimeoutError" || error.cause instanceof DOMException;
  const hint = "Check the connection with: kubectl get --raw /readyz";
  return isTimeout
    ? new TimeoutFailure(`No answer within ${timeoutMs / 1000} s.`, hint, error)
    : new Failure(error.message, hint, error);
}

/**
 * Returns the message of a Kubernetes error response. For any other body, returns a message that
 * the API server is unreachable.
 */
function statusMessage(body: string): string {
  const status = tryParseJson(body);
  if (isObject(status) && "message" in status) return String(status["message"]);
  // A body that is not a Kubernetes Status comes from `kubectl proxy` itself.
  return `kubectl can't reach the API server: ${body.trim().slice(0, 500)}`;
}

interface Answer {
  readonly status: number;
  readonly text: string;
}

/** Reads an HTTP response to its end, and returns its status code and text. */
async function readAnswer(response: IncomingMessage): Promise<Answer> {
  response.setEncoding("utf8");
  let text = "";
  for await (const chunk of response) text += String(chunk);
  return { status: response.statusCode ?? 0, text };
}

/** Runs kubectl to get the namespace of its context. Returns "default" if none is set. */
async function currentNamespace(command: readonly string[]): Promise<string> {
  const query = ["config", "view", "--minify", "-o", "jsonpath={..namespace}"];
  return (await run([...command, ...query])).trim() || "default";
}

/**
 * Waits until the proxy accepts connections, and rejects if it fails first. From then on, forwards
 * the proxy's stderr to ours, except for its log lines.
 */
async function waitForProxy(
  program: string,
  proxy: ChildProcessByStdio<null, Readable, Readable>,
): Promise<void> {
  let errors = "";
  const collect = (text: unknown): void => {
    errors += String(text);
  };
  proxy.stderr.on("data", collect);

  await new Promise<void>((resolve, reject) => {
    proxy.once("error", (error) => reject(spawnFailure(program, error)));
    proxy.once("exit", () => reject(kubectlFailure(errors)));
    proxy.stdout.once("data", () => resolve());
  });

  // An authentication plugin may prompt the user. The proxy's own log lines only repeat errors.
  proxy.stderr.off("data", collect).on("data", (text) => {
    if (!/^[EWI]\d{4} /.test(String(text))) process.stderr.write(String(text));
  });
}

/**
 * Runs a kubectl command line and returns its standard output. Throws a `Failure` if kubectl can't
 * start, is aborted or exits with an error (but see `anyExitCode`).
 */
async function run(
  command: readonly string[],
  { signal, anyExitCode = false }: RunOptions = {},
): Promise<string> {
  const [program = "", ...args] = command;
  const child = spawn(program, args, {
    stdio: ["ignore", "pipe", "pipe"],
    ...(signal === undefined ? {} : { signal }),
  });

  let output = "";
  let errors = "";
  child.stdout.on("data", (text) => {
    output += String(text);
  });
  child.stderr.on("data", (text) => {
    errors += String(text);
  });

  await new Promise<void>((resolve, reject) => {
    child.once("error", (error) => reject(spawnFailure(program, error)));
    child.once("close", (code) => {
      if (code === 0 || (anyExitCode && output !== "")) resolve();
      else reject(kubectlFailure(errors));
    });
  });
  return output;
}

/** Builds the `Failure` for a child process that could not be spawned, or that was aborted. */
export function spawnFailure(program: string, error: Error): Failure {
  if (error.name === "AbortError") return new Failure("Interrupted.", undefined, error);
  return new Failure(
    `Can't run ${program}: ${messageOf(error)}`,
    "Install kubectl, and put it on the PATH.",
    error,
  );
}

/**
 * Builds a `Failure` from kubectl's stderr, with a hint if the context is unset or unknown. It
 * keeps the whole text, in which warnings may precede the error.
 */
function kubectlFailure(errors: string): Failure {
  const text = errors.trim().replace(/^error: /, "");
  const contexts = "List the contexts with: kubectl config get-contexts";
  if (text.includes("current-context must exist")) {
    return new Failure("kubectl has no current context.", `Choose one with --context. ${contexts}`);
  }

  // `kubectl proxy` and `kubectl config view` word this differently, and either may fail first.
  const isContextUnknown = /context .* does not exist|cannot locate context/.test(text);
  return new Failure(
    text === "" ? "kubectl failed without a message." : text,
    isContextUnknown ? contexts : undefined,
  );
}
