import { readFile, stat } from "node:fs/promises";
import type { IncomingMessage, RequestOptions } from "node:http";
import { join } from "node:path";
import { text as readText } from "node:stream/consumers";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import { tryParseJson, isObject } from "../../base/text/json.ts";
import { sha256Hex } from "../../base/sha256.ts";
import { http } from "../../base/system/node-http.ts";
import { isErrorCode } from "../../base/error-codes.ts";
import { formatAddress, type Address } from "../config/address.ts";
import { realPath } from "../config/real-path.ts";
import { readNamelessFiles } from "../proc/nameless-file.ts";

/** How to call the member on this machine. */
export interface MemberEndpoint {
  readonly url: string;
  /** Undefined: unknown, so the member refuses calls that change something. */
  readonly token?: string | undefined;
}

/** The file in which a running member stores its endpoint. */
export function httpFile(dataDirectory: string): string {
  return join(dataDirectory, ".metamaster", "http.json");
}

/**
 * The label by which a command finds the copy of `httpFile` in the member's memory, which works
 * without the disk.
 */
export function endpointLabel(cluster: string, dataDirectory: string): string {
  return sha256Hex(`${cluster}\0${dataDirectory}`);
}

/**
 * Identifies a directory by its device and inode. The ID differs between a data directory and its
 * copy, but not between two paths to one directory.
 */
export async function directoryId(dataDirectory: string): Promise<string> {
  const { dev, ino } = await stat(dataDirectory, { bigint: true });
  return `${dev}:${ino}`;
}

interface EndpointConfig {
  readonly cluster: string;
  readonly dataDirectory: string;
  readonly http: { readonly address: Address };
}

/**
 * Finds the URL and the token with which a command calls the member on this machine. Only the
 * member's user and root can read its endpoint. Without that, it returns the configured address, or
 * throws `MemberUnreachable` if that has port 0.
 */
export async function memberEndpoint(config: EndpointConfig): Promise<MemberEndpoint> {
  const {
    dataDirectory,
    http: { address },
  } = config;
  // The member may not be running, or have another data directory. It may still use the address.
  const { url, token } = (await storedEndpoint(config).catch(() => undefined)) ?? {};
  if (typeof url === "string" && URL.canParse(url))
    return { url, token: typeof token === "string" ? token : undefined };
  if (address.port !== 0) return { url: `http://${formatAddress(address)}` };
  throw new MetaMasterError("MemberUnreachable", `No member runs on ${dataDirectory}.`, {
    details: { path: httpFile(dataDirectory) },
  });
}

/** Touches the disk only if it must, because a process that waits for a disk can't even exit. */
async function storedEndpoint({
  cluster,
  dataDirectory,
}: EndpointConfig): Promise<Record<string, unknown> | undefined> {
  const inMemory = (path: string): string | undefined => {
    const [first, ...others] = readNamelessFiles(endpointLabel(cluster, path));
    // Root also sees the processes of other users and containers. Then the disk decides.
    return others.length === 0 ? first : undefined;
  };
  const text = inMemory(dataDirectory) ?? inMemory(realPath(dataDirectory));
  if (text !== undefined) return parse(text);
  const stored = parse(await readFile(httpFile(dataDirectory), "utf8"));
  // A command in a copy of the directory must not change the original.
  return stored?.["directory"] === (await directoryId(dataDirectory)) ? stored : undefined;
}

/** Calls the HTTP API of the member on this machine. */
export class MemberClient {
  readonly #url: string;
  readonly #headers: Readonly<Record<string, string>>;

  constructor({ url, token }: MemberEndpoint) {
    this.#url = url;
    this.#headers = token === undefined ? {} : { authorization: `Bearer ${token}` };
  }

  async get(path: string, seconds: number): Promise<Record<string, unknown>> {
    return await this.#call(path, { method: "GET" }, seconds);
  }

  async post(path: string, body: object, seconds: number): Promise<Record<string, unknown>> {
    const init = {
      method: "POST",
      headers: { ...this.#headers, "content-type": "application/json" },
      body: JSON.stringify(body),
    };
    return await this.#call(path, init, seconds);
  }

  async #call(
    path: string,
    { body, ...init }: RequestOptions & { readonly body?: string },
    seconds: number,
  ): Promise<Record<string, unknown>> {
    let status: number;
    let text: string;
    try {
      // Not `fetch`, which waits at most five minutes for an answer.
      const options = { ...init, agent: false, signal: AbortSignal.timeout(seconds * 1000) };
      const answer = await new Promise<IncomingMessage>((resolve, reject) => {
        http.request(new URL(path, this.#url), options, resolve).on("error", reject).end(body);
      });
      status = answer.statusCode ?? 0;
      text = await readText(answer);
    } catch (error) {
      throw this.#unreachable(error);
    }
    const value = parse(text);
    if (value === undefined)
      throw this.#unreachable(new Error(`the answer (HTTP ${status}) is not from a member`));
    if (status < 200 || status > 299) throw fromProblem(value, status);
    return value;
  }

  #unreachable(error: unknown): MetaMasterError {
    // After a time-out the error only says that it was aborted; the cause says why.
    const cause =
      typeof error === "object" && error !== null && "cause" in error ? error.cause : error;
    return new MetaMasterError(
      "MemberUnreachable",
      `The member at ${this.#url} does not answer: ${messageOf(cause)}.`,
      { cause: error, details: { url: this.#url } },
    );
  }
}

function parse(text: string): Record<string, unknown> | undefined {
  const value = tryParseJson(text);
  return isObject(value) ? value : undefined;
}

/** The error that the member returned. */
function fromProblem(body: Record<string, unknown>, status: number): MetaMasterError {
  const { code, message, hint } = body;
  return new MetaMasterError(
    isErrorCode(code) ? code : "Unexpected",
    typeof message === "string" ? message : `the member answered with HTTP ${status}`,
    typeof hint === "string" ? { hint } : {},
  );
}
