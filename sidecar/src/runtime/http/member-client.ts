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
  /**
   * The API token, if it is known. Without it, the member refuses commands such as a switchover.
   */
  readonly token?: string | undefined;
}

/** Returns the path of the file in which a running member stores its URL and its API token. */
export function httpFile(dataDirectory: string): string {
  return join(dataDirectory, ".metamaster", "http.json");
}

/**
 * Returns the label of the in-memory file in which a member keeps its URL and token. A command can
 * find that file even if the disk has failed.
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
 * member's user and root can read them. If they can't be read, it returns the configured address
 * without a token, or throws `MemberUnreachable` if that address has port 0.
 */
export async function memberEndpoint(config: EndpointConfig): Promise<MemberEndpoint> {
  const {
    dataDirectory,
    http: { address },
  } = config;
  // A failure is ignored, because a member with another data directory may still listen at the
  // configured address.
  const { url, token } = (await storedEndpoint(config).catch(() => undefined)) ?? {};
  if (typeof url === "string" && URL.canParse(url)) {
    return { url, token: typeof token === "string" ? token : undefined };
  }
  if (address.port !== 0) return { url: `http://${formatAddress(address)}` };
  throw new MetaMasterError("MemberUnreachable", `No member runs on ${dataDirectory}.`, {
    details: { path: httpFile(dataDirectory) },
  });
}

/**
 * Reads the URL and the token that the member has stored. It tries the member's memory before
 * `httpFile`, because a process that waits for a hung disk can't even exit. Returns undefined if
 * the content is invalid or was copied from another directory. Rejects if the file can't be read.
 */
async function storedEndpoint({
  cluster,
  dataDirectory,
}: EndpointConfig): Promise<Record<string, unknown> | undefined> {
  const inMemory = (path: string): string | undefined => {
    const [first, ...others] = readNamelessFiles(endpointLabel(cluster, path));
    // Root also sees the processes of other users and containers. If several match, the file on the
    // disk decides.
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

  /**
   * Sends a GET request, and returns the JSON response. Throws the member's error, or
   * `MemberUnreachable` if no member answers within `seconds`.
   */
  async get(path: string, seconds: number): Promise<Record<string, unknown>> {
    return await this.#call(path, { method: "GET" }, seconds);
  }

  /**
   * Sends `body` as JSON in a POST request with the token, and returns the JSON response. Throws
   * the member's error, or `MemberUnreachable` if no member answers within `seconds`.
   */
  async post(path: string, body: object, seconds: number): Promise<Record<string, unknown>> {
    const init = {
      method: "POST",
      headers: { ...this.#headers, "content-type": "application/json" },
      body: JSON.stringify(body),
    };
    return await this.#call(path, init, seconds);
  }

  /**
   * Sends one request, and returns the JSON object in the response. Throws the member's error for a
   * status other than 2xx, and `MemberUnreachable` if no such object arrives within `seconds`.
   */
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
      throw this.#unreachableError(error);
    }

    const value = parse(text);
    if (value === undefined) {
      throw this.#unreachableError(new Error(`the answer (HTTP ${status}) is not from a member`));
    }
    if (status < 200 || status > 299) throw errorFromResponse(value, status);
    return value;
  }

  /** Builds the `MemberUnreachable` error for a failed request. */
  #unreachableError(error: unknown): MetaMasterError {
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

/** Parses a JSON object. Returns undefined for any other text. */
function parse(text: string): Record<string, unknown> | undefined {
  const value = tryParseJson(text);
  return isObject(value) ? value : undefined;
}

/**
 * Rebuilds the member's error from the body of an error response. An unknown code becomes
 * `Unexpected`.
 */
function errorFromResponse(body: Record<string, unknown>, status: number): MetaMasterError {
  const { code, message, hint } = body;
  return new MetaMasterError(
    isErrorCode(code) ? code : "Unexpected",
    typeof message === "string" ? message : `the member answered with HTTP ${status}`,
    typeof hint === "string" ? { hint } : {},
  );
}
