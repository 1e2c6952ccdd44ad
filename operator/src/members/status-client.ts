import { request, type ClientRequest, type IncomingMessage } from "node:http";
import { Agent, request as httpsRequest, type RequestOptions } from "node:https";
import type { V1Pod } from "@kubernetes/client-node";
import * as z from "zod";
import { CLUSTER_LABEL } from "../../../api/src/labels.ts";
import { statusHeaders } from "../../../api/src/status-token.ts";
import { messageOf } from "../../../sidecar/src/base/errors.ts";
import { heapBytes, shortened } from "../base/heap-bytes.ts";
import { shipSchema, statusSchema } from "../../../api/src/status.ts";

const REQUEST_MS_MAX = 2000;
// The size of answers is limited, because a tenant's pod may answer anything.
const RESPONSE_BYTES_MAX = 1 << 20;
/** The limit for all answers from one namespace that are being read at the same time. */
const NAMESPACE_BYTES_MAX = 8 << 20;
/** The limit for the part of an answer that the operator keeps in memory. */
const REPORT_BYTES_MAX = 64 << 10;

/**
 * The schema of a member's status, without the possibly large fields that the operator doesn't use.
 */
const report = statusSchema
  .omit({ failovers: true, roleHistory: true, verification: true })
  .extend({ ship: shipSchema.omit({ unprotectedFiles: true }).optional() });

/**
 * A sidecar's answer to `GET /v1/status`. Only the kubectl plugin keeps fields outside the schema.
 */
export type MemberReport = z.output<typeof report> & Readonly<Record<string, unknown>>;

/**
 * Parses an answer of `GET /v1/status`, and keeps unknown fields. Throws if the text is invalid.
 */
export function parseMemberReport(text: string): MemberReport {
  const answer: unknown = JSON.parse(text);
  report.parse(answer);
  return answer as MemberReport;
}

/**
 * Parses an answer of `GET /v1/status`, drops unknown fields and truncates long strings. Returns
 * undefined if the result is still too large to keep. Throws if the text is invalid.
 */
function parseTrimmedReport(text: string): MemberReport | undefined {
  const known = JSON.stringify(report.parse(JSON.parse(text)), (_key, value: unknown) =>
    typeof value === "string" ? shortened(value) : value,
  );
  const small = JSON.parse(known) as MemberReport;
  return heapBytes(small) > REPORT_BYTES_MAX ? undefined : small;
}

/**
 * Requests the status of the sidecar at the base URL `url`. Resolves to undefined if no valid
 * answer arrives in time. Throws `TlsError` if a certificate is missing or refused.
 */
export type ReadMemberReport = (url: string, pod: V1Pod) => Promise<MemberReport | undefined>;

/** The sidecar runs, but it and the operator don't accept each other's certificates. */
export class TlsError extends Error {}

/** The operator's certificate, which can change. */
interface ClientCertificate {
  /**
   * Returns the PEM texts, or undefined without a certificate. `ca` signs the members'
   * certificates.
   */
  readonly current: () => Promise<
    { readonly cert: string; readonly key: string; readonly ca: string } | undefined
  >;
  /** Why there is no certificate. */
  readonly problem: string | undefined;
}

/** Requests the members' status from their sidecars. */
export class StatusClient {
  readonly #certificate: ClientCertificate | undefined;
  /** The size of the answers that are being read now, by namespace. */
  readonly #bytesBeingRead = new Map<string, number>();
  readonly #agent = new Agent({ keepAlive: true });

  /**
   * Takes the operator's client certificate. Without one, it can only read members that don't use
   * TLS.
   */
  constructor(certificate?: ClientCertificate) {
    this.#certificate = certificate;
  }

  /**
   * Sends `GET /v1/status` to the sidecar at `url`, and returns its report. Returns undefined if no
   * valid answer arrives within 2 s. Throws `TlsError` if a certificate is missing or refused.
   */
  readonly read: ReadMemberReport = async (url, pod) => {
    const signal = AbortSignal.timeout(REQUEST_MS_MAX);
    const isSecure = url.startsWith("https:");
    const path = `${url}/v1/status`;
    try {
      const response = isSecure
        ? await sendRequest(httpsRequest(path, { signal, ...(await this.#tlsOptions(pod)) }))
        : await sendRequest(request(path, { signal, headers: statusHeaders(pod) }));
      const text = await this.#readText(response, pod.metadata?.namespace ?? "");
      if (response.statusCode === 200) return parseTrimmedReport(text);
      if (response.statusCode !== 403 || !isSecure) return undefined;
      const reason = shortened(messageIn(text)).replace("Refused: ", "");
      throw new TlsError(`the member refuses the operator's certificate: ${reason}`);
    } catch (error) {
      if (error instanceof TlsError) throw error;
      // Other errors are normal for a pod that is starting, stopping or disconnected.
      if (signal.aborted || !isCertificateError(error)) return undefined;
      throw new TlsError(`the operator can't verify the member's certificate: ${messageOf(error)}`);
    }
  };

  /**
   * Reads the body of a response, and throws if it exceeds the limit for one answer or for the
   * namespace. It counts the bytes itself, because Content-Length may be missing, or wrong if the
   * pod runs something else.
   */
  async #readText(response: IncomingMessage, namespace: string): Promise<string> {
    const chunks: Uint8Array[] = [];
    let size = 0;
    try {
      for await (const chunk of response as AsyncIterable<Uint8Array>) {
        size += chunk.length;
        const total = this.#addBytesBeingRead(namespace, chunk.length);
        if (size > RESPONSE_BYTES_MAX || total > NAMESPACE_BYTES_MAX) {
          throw new Error("The answer is too long");
        }
        chunks.push(chunk);
      }
      return Buffer.concat(chunks).toString();
    } finally {
      this.#addBytesBeingRead(namespace, -size);
    }
  }

  /**
   * Adds `bytes`, which may be negative, to the namespace's bytes being read. Returns the new
   * total.
   */
  #addBytesBeingRead(namespace: string, bytes: number): number {
    const total = (this.#bytesBeingRead.get(namespace) ?? 0) + bytes;
    if (total === 0) this.#bytesBeingRead.delete(namespace);
    else this.#bytesBeingRead.set(namespace, total);
    return total;
  }

  /**
   * Returns the options for an HTTPS request to this pod, or throws `TlsError` if the operator has
   * no certificate. The pod's certificate is checked against its DNS name, because its address
   * changes.
   */
  async #tlsOptions({ metadata }: V1Pod): Promise<RequestOptions> {
    const { name = "", namespace = "", labels } = metadata ?? {};
    const identity = await this.#certificate?.current();
    if (identity === undefined) {
      const reason = this.#certificate?.problem ?? "set tls.secretName in its chart";
      throw new TlsError(`the operator has no client certificate: ${reason}`);
    }
    const servername = `${name}.${labels?.[CLUSTER_LABEL] ?? ""}.${namespace}.svc`;
    return { ...identity, servername, agent: this.#agent };
  }
}

/**
 * Whether a request's error comes from TLS, judged by its code. The codes of OpenSSL and Node have
 * underscores, and system errors such as ECONNREFUSED have none. `HPE_` codes come from the HTTP
 * parser.
 */
function isCertificateError(error: unknown): boolean {
  const code =
    typeof error === "object" && error !== null && "code" in error ? String(error.code) : "";
  return code.includes("_") && !code.startsWith("HPE_");
}

/** Finishes sending a request, and resolves to the response once its headers have arrived. */
async function sendRequest(sent: ClientRequest): Promise<IncomingMessage> {
  const { promise, resolve, reject } = Promise.withResolvers<IncomingMessage>();
  sent.once("response", resolve);
  sent.on("error", reject);
  sent.end();
  return await promise;
}

/** Returns the field `message` of a JSON error response. Throws if there is none. */
function messageIn(problem: string): string {
  const { message } = z.object({ message: z.string() }).parse(JSON.parse(problem));
  return message;
}
