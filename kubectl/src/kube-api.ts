import {
  spawn,
  type ChildProcess,
  type ChildProcessByStdio,
  type StdioOptions,
} from "node:child_process";
import { rmSync } from "node:fs";
import { mkdtemp } from "node:fs/promises";
import { request, type IncomingMessage } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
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

interface RequestOptions {
  readonly timeoutMs?: number;
}

interface RunOptions {
  readonly signal?: AbortSignal;
  /** Ignore the exit code if the command has printed something. */
  readonly anyExitCode?: boolean;
}

/**
 * Access to the API server through `kubectl proxy`, on a socket that only this user can open. So
 * every authentication method of kubectl works here, and the user signs in only once.
 */
export class KubeApi {
  readonly namespace: string;
  /** The options with which other kubectl commands reach the same namespace. */
  readonly flags: string;
  readonly flagWords: readonly string[];
  readonly #command: readonly string[];
  readonly #socket: string;
  /** Ends the proxy. Also runs when this process exits. */
  readonly close: () => void;

  private constructor(
    command: readonly string[],
    namespace: string,
    { socket, close }: { readonly socket: string; readonly close: () => void },
  ) {
    this.#command = command;
    this.namespace = namespace;
    this.flagWords = [...command.slice(1), "-n", namespace];
    this.flags = this.flagWords.join(" ");
    this.#socket = socket;
    this.close = close;
  }

  static async open(options: KubectlOptions, program = "kubectl"): Promise<KubeApi> {
    const { context, kubeconfig } = options;
    const command = [
      program,
      ...(kubeconfig === undefined ? [] : ["--kubeconfig", kubeconfig]),
      ...(context === undefined ? [] : ["--context", context]),
    ];
    const folder = await mkdtemp(join(tmpdir(), "metamaster-"));
    const socket = join(folder, "api");
    const proxy = spawn(
      program,
      [...command.slice(1), "proxy", "--append-server-path", `--unix-socket=${socket}`],
      { stdio: ["inherit", "pipe", "pipe"] },
    );
    const close = (): void => {
      process.off("exit", close);
      // After a failed start, Node may send the signal to any process.
      if (proxy.pid !== undefined) proxy.kill();
      rmSync(folder, { recursive: true, force: true });
    };
    process.once("exit", close);
    try {
      const [namespace] = await Promise.all([
        options.namespace ?? currentNamespace(command),
        started(program, proxy),
      ]);
      return new KubeApi(command, namespace, { socket, close });
    } catch (error) {
      close();
      throw error;
    }
  }

  /** Runs kubectl with the same credentials in the same namespace. */
  async kubectl(args: readonly string[], options: RunOptions = {}): Promise<string> {
    return await run([...this.#command, "--namespace", this.namespace, ...args], options);
  }

  /** Starts kubectl with the same credentials in the same namespace. */
  spawn(args: readonly string[], stdio: StdioOptions): ChildProcess {
    const [program = "", ...options] = this.#command;
    return spawn(program, [...options, "--namespace", this.namespace, ...args], { stdio });
  }

  async get<T>(path: string, options: RequestOptions = {}): Promise<T> {
    return JSON.parse(await this.text(path, options)) as T;
  }

  async list<T>(path: string): Promise<T[]> {
    return (await this.get<{ items: T[] }>(path)).items;
  }

  async text(path: string, options: RequestOptions = {}): Promise<string> {
    return await this.#request("GET", path, options);
  }

  async patch(path: string, change: object): Promise<void> {
    await this.#request("PATCH", path, {}, JSON.stringify(change));
  }

  async create<T>(path: string, object: object): Promise<T> {
    return JSON.parse(await this.#request("POST", path, {}, JSON.stringify(object))) as T;
  }

  async #request(
    method: string,
    path: string,
    { timeoutMs = REQUEST_MS_MAX }: RequestOptions,
    body?: string,
  ): Promise<string> {
    const type = method === "PATCH" ? "merge-patch+json" : "json";
    const { status, text } = await new Promise<Answer>((resolve, reject) => {
      const sent = request(
        {
          socketPath: this.#socket,
          method,
          path,
          signal: AbortSignal.timeout(timeoutMs),
          headers: {
            host: "localhost",
            ...(body === undefined ? {} : { "content-type": `application/${type}` }),
          },
        },
        (response) => void readAnswer(response).then(resolve, fail),
      );
      sent.on("error", fail);
      sent.end(body);

      function fail(error: Error): void {
        reject(noAnswer(error, timeoutMs));
      }
    });
    if (status < 300) return text;
    throw new ApiError(status, text);
  }
}

/** The API server, or the member behind it, refused a request. */
export class ApiError extends Failure {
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

function noAnswer(error: Error, timeoutMs: number): Error {
  const isTimeout = error.name === "TimeoutError" || error.cause instanceof DOMException;
  const hint = "Check the connection with: kubectl get --raw /readyz";
  return isTimeout
    ? new TimeoutFailure(`No answer within ${timeoutMs / 1000} s.`, hint, error)
    : new Failure(error.message, hint, error);
}

function statusMessage(body: string): string {
  const status = tryParseJson(body);
  if (isObject(status) && "message" in status) return String(status["message"]);
  // This answer is from `kubectl proxy`.
  return `kubectl can't reach the API server: ${body.trim().slice(0, 500)}`;
}

interface Answer {
  readonly status: number;
  readonly text: string;
}

async function readAnswer(response: IncomingMessage): Promise<Answer> {
  response.setEncoding("utf8");
  let text = "";
  for await (const chunk of response) text += String(chunk);
  return { status: response.statusCode ?? 0, text };
}

async function currentNamespace(command: readonly string[]): Promise<string> {
  const query = ["config", "view", "--minify", "-o", "jsonpath={..namespace}"];
  return (await run([...command, ...query])).trim() || "default";
}

/** Resolves once the proxy accepts connections. */
async function started(
  program: string,
  proxy: ChildProcessByStdio<null, Readable, Readable>,
): Promise<void> {
  let errors = "";
  const collect = (text: unknown): void => void (errors += String(text));
  proxy.stderr.on("data", collect);
  await new Promise<void>((resolve, reject) => {
    proxy.once("error", (error) => reject(notStarted(program, error)));
    proxy.once("exit", () => reject(kubectlFailure(errors)));
    proxy.stdout.once("data", () => resolve());
  });
  // An authentication plugin may prompt the user. The proxy's own log lines only repeat errors.
  proxy.stderr.off("data", collect).on("data", (text) => {
    if (!/^[EWI]\d{4} /.test(String(text))) process.stderr.write(String(text));
  });
}

async function run(
  command: readonly string[],
  { signal, anyExitCode = false }: RunOptions = {},
): Promise<string> {
  const [program = "", ...args] = command;
  const child = spawn(program, args, {
    stdio: ["ignore", "pipe", "pipe"],
    ...(signal === undefined ? {} : { signal }),
  });
  let [output, errors] = ["", ""];
  child.stdout.on("data", (text) => (output += String(text)));
  child.stderr.on("data", (text) => (errors += String(text)));
  await new Promise<void>((resolve, reject) => {
    child.once("error", (error) => reject(notStarted(program, error)));
    child.once("close", (code) => {
      if (code === 0 || (anyExitCode && output !== "")) resolve();
      else reject(kubectlFailure(errors));
    });
  });
  return output;
}

export function notStarted(program: string, error: Error): Failure {
  if (error.name === "AbortError") return new Failure("Interrupted.", undefined, error);
  return new Failure(
    `Can't run ${program}: ${messageOf(error)}`,
    "Install kubectl, and put it on the PATH.",
    error,
  );
}

/** The last lines are the error, others are warnings. */
function kubectlFailure(errors: string): Failure {
  const text = errors.trim().replace(/^error: /, "");
  const contexts = "List the contexts with: kubectl config get-contexts";
  if (text.includes("current-context must exist"))
    return new Failure("kubectl has no current context.", `Choose one with --context. ${contexts}`);
  return new Failure(
    text === "" ? "kubectl failed without a message." : text,
    /context .* does not exist/.test(text) ? contexts : undefined,
  );
}
