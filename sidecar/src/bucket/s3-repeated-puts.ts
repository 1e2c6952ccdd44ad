import { once } from "node:events";
import type { IncomingMessage } from "node:http";
import type {
  PutObjectCommand,
  PutObjectCommandInput,
  PutObjectCommandOutput,
  S3Client,
} from "@aws-sdk/client-s3";
import { isHttpRequest, setPayloadHash, type HttpRequest } from "./s3-request.ts";

/** Other keys look different in a URL. */
const PLAIN_KEY = /^[\w./-]+$/;

/** The SDK identifies the attempts of one call with them. They are optional. */
const ATTEMPT_HEADERS = ["amz-sdk-invocation-id", "amz-sdk-request"];

/** The region and the service in the Authorization header of Signature Version 4. */
const CREDENTIAL_SCOPE = /^AWS4-HMAC-SHA256 Credential=.*\/\d{8}\/([^/]+)\/([^/]+)\/aws4_request,/;

interface Handled {
  readonly response: {
    readonly statusCode: number;
    readonly headers: Readonly<Record<string, string>>;
    readonly body: IncomingMessage;
  };
}

interface Step {
  readonly input: PutObjectCommandInput;
  readonly request: unknown;
}

type NextStep = (
  step: Step,
) => Promise<{ readonly response: unknown; readonly output: PutObjectCommandOutput }>;

interface Prepared {
  /** Without a body. */
  readonly request: HttpRequest;
  /** The part of its path before the key. */
  readonly base: string;
  /** Signs with the current credentials, and the store's time as far as the SDK knows it. */
  readonly sign: (request: HttpRequest) => Promise<HttpRequest>;
  /** The SDK's steps from the signature on. Throws the SDK's errors. */
  readonly lastSteps: (request: HttpRequest) => Promise<unknown>;
}

export interface RepeatedPut {
  readonly key: string;
  readonly body: Uint8Array;
  /** The hash of the body, if the caller has it. */
  readonly sha256: string | undefined;
  readonly signal: AbortSignal;
}

/**
 * Sends `PutObject` again with another key and body. The SDK builds every request from scratch,
 * which takes up to 1 ms; a fast store answers within 2 to 4 ms. So a log entry starts from a copy
 * of an earlier request, which the SDK only signs and sends. Its other steps see the response only
 * if that isn't a plain success. See docs/decisions/0024-repeated-puts.md.
 */
export class RepeatedPuts {
  readonly #config: S3Client["config"];
  /** By the body of their request: responses that the SDK gets instead of sending it again. */
  readonly #received = new WeakMap<Uint8Array, Handled>();
  #prepared: Prepared | undefined;

  constructor({ config }: S3Client) {
    this.#config = config;
    const { requestHandler } = config;
    const handle = requestHandler.handle.bind(requestHandler);
    requestHandler.handle = (request, options) => {
      const body: unknown = request.body;
      const received = body instanceof Uint8Array ? this.#received.get(body) : undefined;
      return received === undefined ? handle(request, options) : Promise.resolve(received);
    };
  }

  /** Keeps the request of this command for later puts. */
  learn(command: PutObjectCommand, key: string): void {
    if (!PLAIN_KEY.test(key)) return;
    let authorization = "";
    command.middlewareStack.add(
      (next) => (step) => {
        if (isHttpRequest(step.request))
          authorization = step.request.headers["authorization"] ?? "";
        return next(step);
      },
      { step: "deserialize" },
    );
    command.middlewareStack.addRelativeTo(
      (next: NextStep) => async (step: Step) => {
        const { request } = step;
        const { Bucket, Key } = step.input;
        const result = await next(step);
        // What is kept here refers to the command.
        delete command.input.Body;
        const sign = await this.#signerLike(authorization);
        if (sign !== undefined && isHttpRequest(request) && request.path.endsWith(`/${key}`)) {
          const headers = { ...request.headers };
          for (const name of ATTEMPT_HEADERS) delete headers[name];
          this.#prepared = {
            request: { ...request, headers, body: undefined },
            base: request.path.slice(0, -key.length),
            sign,
            lastSteps: (later) => next({ input: { Bucket, Key }, request: later }),
          };
        }
        return result;
      },
      { relation: "before", toMiddleware: "awsAuthMiddleware" },
    );
  }

  /** False if no request can be repeated for this key: nothing was sent. */
  async put({ key, body, sha256, signal }: RepeatedPut): Promise<boolean> {
    const prepared = this.#prepared;
    if (prepared === undefined || !PLAIN_KEY.test(key)) return false;
    const request = {
      ...prepared.request,
      path: prepared.base + key,
      headers: { ...prepared.request.headers, "content-length": String(body.length) },
      // The same bytes can be sent twice at the same time, each with its own response.
      body: body.subarray(),
    };
    setPayloadHash(request, sha256);
    let handled: Handled | undefined;
    try {
      const signed = await prepared.sign(request);
      handled = await this.#config.requestHandler.handle(signed, { abortSignal: signal });
      if (isPlainSuccess(handled)) {
        // Only then is its connection free for the next put.
        await once(handled.response.body.resume(), "end");
      } else {
        this.#received.set(request.body, handled);
        await prepared.lastSteps(request);
      }
      return true;
    } catch (error) {
      // The next put takes all steps, in case something has changed.
      this.#prepared = undefined;
      // An unread response would keep its connection.
      handled?.response.body.destroy();
      throw error;
    }
  }

  /** Undefined if the SDK has signed in another way, as for a multi-region access point. */
  async #signerLike(authorization: string): Promise<Prepared["sign"] | undefined> {
    const [, signingRegion, signingName] = CREDENTIAL_SCOPE.exec(authorization) ?? [];
    if (signingRegion === undefined || signingName === undefined) return undefined;
    const config = this.#config;
    const signer = await config.signer({
      name: "sigv4",
      signingRegion,
      signingName,
      properties: {},
    });
    return (request) =>
      signer.sign(request, {
        signingDate: new Date(new Date().getTime() + config.systemClockOffset),
        signingRegion,
        signingService: signingName,
      });
  }
}

/** S3 can also report an error in the body of a response with status 200. */
function isPlainSuccess({ response }: Handled): boolean {
  return response.statusCode === 200 && response.headers["content-length"] === "0";
}
