import { once } from "node:events";
import {
  createServer,
  request as httpRequest,
  type IncomingMessage,
  type Server,
  type ServerResponse,
} from "node:http";
import { buffer } from "node:stream/consumers";
import { pipeline } from "node:stream/promises";
import { PutBucketPolicyCommand, S3Client } from "@aws-sdk/client-s3";
import { accessKey, secretKey, type StoreServer } from "./server.ts";
import { newBucket } from "./stores.ts";
import { listenLocally, localAddress } from "../tools/local-server.ts";

const SUFFIX = "--test-az1--x-s3";
const TOKEN = "x-amz-s3session-token";
const PAGE = 100;
/** The store would reject the signature, but its bucket accepts unsigned requests. */
const SIGNED = ["authorization", "x-amz-security-token", "x-amz-content-sha256", TOKEN];

/**
 * An object store as S3 Express One Zone shows its directory buckets: requests need a session, and
 * listings are unordered, of whole folders, and can't start after a key.
 */
export class DirectoryProxy {
  readonly #target: string;
  readonly #server: Server;
  readonly #pages = new Map<string, readonly string[]>();
  /** The number of listings so far. */
  listings = 0;

  private constructor(target: string) {
    this.#target = target;
    this.#server = createServer((request, response) => {
      this.#answer(request, response).catch((error: unknown) => response.destroy(error as Error));
    });
  }

  static async start(server: StoreServer): Promise<DirectoryProxy> {
    const proxy = new DirectoryProxy(server.endpoint);
    await listenLocally(proxy.#server);
    return proxy;
  }

  get endpoint(): string {
    return `http://${localAddress(this.#server)}`;
  }

  /** Creates a directory bucket. */
  async newBucket(server: StoreServer): Promise<{ url: string; endpoint: string }> {
    const { url } = await newBucket(server);
    const { hostname: name, pathname } = new URL(url);
    const { endpoint } = server;
    const credentials = { accessKeyId: accessKey, secretAccessKey: secretKey };
    const client = new S3Client({
      endpoint,
      region: "us-east-1",
      forcePathStyle: true,
      credentials,
    });
    const resources = [`arn:aws:s3:::${name}`, `arn:aws:s3:::${name}/*`];
    const everyone = { Effect: "Allow", Principal: "*", Action: "s3:*", Resource: resources };
    const policy = JSON.stringify({ Version: "2012-10-17", Statement: [everyone] });
    await client.send(new PutBucketPolicyCommand({ Bucket: name, Policy: policy }));
    client.destroy();
    return { url: `s3://${name}${SUFFIX}${pathname}`, endpoint: this.endpoint };
  }

  async stop(): Promise<void> {
    this.#server.closeAllConnections();
    this.#server.close();
    await once(this.#server, "close");
  }

  async #answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const url = new URL((request.url ?? "").replace(SUFFIX, ""), this.#target);
    const { searchParams: query } = url;
    if (query.has("session")) return send(response, 200, session());
    if (request.headers[TOKEN] !== "the-session") return send(response, 403, failure("NoSession"));
    if (query.has("list-type")) return await this.#list(url, response);
    const headers = Object.entries(request.headers).filter(
      ([name]) => !SIGNED.includes(name) && !/^(host|connection|content-length)$/.test(name),
    );
    const { method = "GET" } = request;
    // MinIO may close a connection after it has refused a put, so each request has its own.
    const forwarded = httpRequest(url, {
      method,
      headers: Object.fromEntries(headers),
      agent: false,
    });
    forwarded.end(await buffer(request));
    const [answer] = (await once(forwarded, "response")) as [IncomingMessage];
    const { connection: _, ...answered } = answer.headers;
    response.writeHead(answer.statusCode ?? 502, answered);
    // As a store does it: the header doesn't wait for the body, and a client's abort ends both.
    await pipeline(answer, response);
  }

  async #list(url: URL, response: ServerResponse): Promise<void> {
    this.listings += 1;
    const { searchParams: query } = url;
    const prefix = query.get("prefix") ?? "";
    if (query.has("start-after") || !/(^|\/)$/.test(prefix))
      return send(response, 400, failure("InvalidRequest"));
    const token = query.get("continuation-token");
    const left = token === null ? await this.#entries(url) : (this.#pages.get(token) ?? []);
    const next = left.length > PAGE ? `token-${this.listings}` : "";
    if (next !== "") this.#pages.set(next, left.slice(PAGE));
    const more =
      next === ""
        ? "<IsTruncated>false</IsTruncated>"
        : `<IsTruncated>true</IsTruncated><NextContinuationToken>${next}</NextContinuationToken>`;
    const entries = left.slice(0, PAGE).join("");
    send(response, 200, `<ListBucketResult>${more}${entries}</ListBucketResult>`);
  }

  /** All objects and folders as XML, in a random order. */
  async #entries(url: URL): Promise<readonly string[]> {
    const entries: string[] = [];
    url.pathname = url.pathname.replace(/\/+$/, "");
    for (let token = ""; ;) {
      if (token !== "") url.searchParams.set("continuation-token", token);
      const answer = await fetch(url);
      const text = await answer.text();
      if (!answer.ok) throw new Error(`The store can't list ${url.href}: ${text}`);
      entries.push(...(text.match(/<(Contents|CommonPrefixes)>.*?<\/\1>/gs) ?? []));
      token = /<NextContinuationToken>(.*?)</.exec(text)?.[1] ?? "";
      if (token === "") break;
    }
    return entries
      .map((entry) => ({ entry, place: Math.random() }))
      .toSorted((a, b) => a.place - b.place)
      .map(({ entry }) => entry);
  }
}

function send(response: ServerResponse, status: number, body: string): void {
  response.writeHead(status, { "content-type": "application/xml" }).end(body);
}

function failure(code: string): string {
  return `<Error><Code>${code}</Code><Message>Directory buckets don't support this.</Message></Error>`;
}

function session(): string {
  const expiration = new Date(Date.now() + 300_000).toISOString();
  const fields = `<SessionToken>the-session</SessionToken><SecretAccessKey>secret</SecretAccessKey><AccessKeyId>key</AccessKeyId><Expiration>${expiration}</Expiration>`;
  return `<CreateSessionResult><Credentials>${fields}</Credentials></CreateSessionResult>`;
}
