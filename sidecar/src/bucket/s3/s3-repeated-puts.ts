import type {
  PutObjectCommand,
  PutObjectCommandInput,
  PutObjectCommandOutput,
  S3Client,
} from "@aws-sdk/client-s3";
import { isHttpRequest, setPayloadHash, type HttpRequest } from "./s3-request.ts";
import { confirmPut, type HttpResponse } from "./s3-response.ts";

/** Other keys look different in a URL. */
const PLAIN_KEY = /^[\w./-]+$/;

/** The SDK identifies the attempts of one call with them. They are optional. */
const ATTEMPT_HEADERS = ["amz-sdk-invocation-id", "amz-sdk-request"];

interface Handled {
  readonly response: HttpResponse;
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
  /** Signs and sends a request, and throws the SDK's errors. */
  readonly send: (request: HttpRequest) => Promise<unknown>;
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
 * of an earlier request, and only the last steps of the SDK follow: it is signed with the current
 * credentials and sent. The SDK parses the response only if its status isn't 200.
 */
export class RepeatedPuts {
  readonly #signals = new WeakMap<Uint8Array, AbortSignal>();
  /** Maps the body of a request to its response, so that the SDK doesn't send it again. */
  readonly #responses = new WeakMap<Uint8Array, Handled>();
  readonly #handle: S3Client["config"]["requestHandler"]["handle"];
  #prepared: Prepared | undefined;

  constructor({ config }: S3Client) {
    const { requestHandler } = config;
    this.#handle = requestHandler.handle.bind(requestHandler);
    requestHandler.handle = (request, options) => {
      const body: unknown = request.body;
      const handled = body instanceof Uint8Array ? this.#responses.get(body) : undefined;
      return handled === undefined ? this.#handle(request, options) : Promise.resolve(handled);
    };
    keepSigners(config);
  }

  /** Keeps the request of this command for later puts. */
  learn(command: PutObjectCommand, key: string): void {
    if (!PLAIN_KEY.test(key)) return;
    command.middlewareStack.add((next) => (step) => this.#sendSigned(step, next), {
      step: "deserialize",
      priority: "high",
    });
    command.middlewareStack.addRelativeTo(
      (next: NextStep) => async (step: Step) => {
        const { request } = step;
        const { Bucket, Key } = step.input;
        const result = await next(step);
        // What is kept here refers to the command.
        delete command.input.Body;
        if (isHttpRequest(request) && request.path.endsWith(`/${key}`)) {
          const base = request.path.slice(0, -key.length);
          const headers = { ...request.headers };
          for (const name of ATTEMPT_HEADERS) delete headers[name];
          const send = (later: HttpRequest): Promise<unknown> =>
            next({ input: { Bucket, Key }, request: later });
          this.#prepared = { request: { ...request, headers, body: undefined }, base, send };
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
    // The same bytes can be sent twice at the same time, each with its own signal.
    const own = body.subarray();
    this.#signals.set(own, signal);
    const request = {
      ...prepared.request,
      path: prepared.base + key,
      headers: { ...prepared.request.headers, "content-length": String(body.length) },
      body: own,
    };
    setPayloadHash(request, sha256);
    try {
      await prepared.send(request);
      return true;
    } catch (error) {
      // The next put takes all steps, in case something has changed.
      this.#prepared = undefined;
      throw error;
    }
  }

  /** Runs after the SDK has signed a request. `parse` is the rest of its steps. */
  async #sendSigned<Result>(
    step: Step,
    parse: (step: Step) => Promise<Result>,
  ): Promise<Result | Awaited<ReturnType<NextStep>>> {
    const { request } = step;
    const body = isHttpRequest(request) ? request.body : undefined;
    if (!(body instanceof Uint8Array)) return await parse(step);
    // The SDK's steps still have the signal of the first put.
    const abortSignal = this.#signals.get(body);
    if (abortSignal === undefined) return await parse(step);
    const handled: Handled = await this.#handle(request, { abortSignal });
    const { response } = handled;
    if (response.statusCode !== 200) {
      this.#responses.set(body, handled);
      return await parse(step);
    }
    await confirmPut(response);
    return { response, output: { $metadata: {} } };
  }
}

/**
 * The SDK creates a signer for each request, and copies its whole configuration for that. A signer
 * that is kept still asks for the current credentials each time.
 */
function keepSigners(config: S3Client["config"]): void {
  const create = config.signer;
  const signers = new WeakMap<object, Awaited<ReturnType<typeof create>>>();
  config.signer = async (scheme) => {
    if (scheme === undefined) return await create();
    const signer = signers.get(scheme) ?? (await create(scheme));
    signers.set(scheme, signer);
    return signer;
  };
}
