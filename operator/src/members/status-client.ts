import { request, type ClientRequest, type IncomingMessage } from "node:http";
import { Agent, request as httpsRequest, type RequestOptions } from "node:https";
import type { V1Pod } from "@kubernetes/client-node";
import * as z from "zod";
import { CLUSTER_LABEL } from "../../../api/src/labels.ts";
import { messageOf } from "../../../sidecar/src/base/errors.ts";
import { heapBytes, shortened } from "../base/heap-bytes.ts";
import { shipSchema, statusSchema } from "../../../api/src/status.ts";

const REQUEST_MS_MAX = 2000;
// A tenant's pod may answer anything.
const RESPONSE_BYTES_MAX = 1 << 20;
/** For all answers from one namespace that are being read. */
const NAMESPACE_BYTES_MAX = 8 << 20;
/** For what the operator keeps of an answer. */
const REPORT_BYTES_MAX = 64 << 10;

/** Without what the operator doesn't use, and what can be large. */
const report = statusSchema
  .omit({ failovers: true, roleHistory: true, verification: true })
  .extend({ ship: shipSchema.omit({ unprotectedFiles: true }).optional() });

/** Only the kubectl plugin gets other fields. */
export type MemberReport = z.output<typeof report> & Readonly<Record<string, unknown>>;

/** Keeps unknown fields. Throws if the text is no answer of `GET /v1/status`. */
export function parseMemberReport(text: string): MemberReport {
  const answer: unknown = JSON.parse(text);
  report.parse(answer);
  return answer as MemberReport;
}

function smallReport(text: string): MemberReport | undefined {
  const known = JSON.stringify(report.parse(JSON.parse(text)), (_key, value: unknown) =>
    typeof value === "string" ? shortened(value) : value,
  );
  const small = JSON.parse(known) as MemberReport;
  return heapBytes(small) > REPORT_BYTES_MAX ? undefined : small;
}

/** Undefined: no valid answer in time. Throws `TlsError`. */
export type ReadMemberReport = (url: string, pod: V1Pod) => Promise<MemberReport | undefined>;

/** The sidecar runs, but it and the operator don't accept each other's certificates. */
export class TlsError extends Error {}

/** The operator's certificate, which can change. */
interface ClientCertificate {
  /** PEM texts; undefined: there is none. `ca` signs the members' certificates. */
  readonly current: () => Promise<
    { readonly cert: string; readonly key: string; readonly ca: string } | undefined
  >;
  /** Why there is none. */
  readonly problem: string | undefined;
}

/** Requests the members' status from their sidecars. */
export class StatusClient {
  readonly #certificate: ClientCertificate | undefined;
  /** By namespace. */
  readonly #bytesBeingRead = new Map<string, number>();
  readonly #agent = new Agent({ keepAlive: true });

  /** `certificate`: the operator's own; undefined: it can only read members without TLS. */
  constructor(certificate?: ClientCertificate) {
    this.#certificate = certificate;
  }

  readonly read: ReadMemberReport = async (url, pod) => {
    const signal = AbortSignal.timeout(REQUEST_MS_MAX);
    const isSecure = url.startsWith("https:");
    const path = `${url}/v1/status`;
    try {
      const response = isSecure
        ? await answerOf(httpsRequest(path, { signal, ...(await this.#tlsOptions(pod)) }))
        : await answerOf(request(path, { signal }));
      const text = await this.#readText(response, pod.metadata?.namespace ?? "");
      if (response.statusCode === 200) return smallReport(text);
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

  /** The length in the header may be missing, or wrong if the pod runs something else. */
  async #readText(response: IncomingMessage, namespace: string): Promise<string> {
    const chunks: Uint8Array[] = [];
    let size = 0;
    try {
      for await (const chunk of response as AsyncIterable<Uint8Array>) {
        size += chunk.length;
        const total = this.#count(namespace, chunk.length);
        if (size > RESPONSE_BYTES_MAX || total > NAMESPACE_BYTES_MAX)
          throw new Error("The answer is too long");
        chunks.push(chunk);
      }
      return Buffer.concat(chunks).toString();
    } finally {
      this.#count(namespace, -size);
    }
  }

  #count(namespace: string, bytes: number): number {
    const total = (this.#bytesBeingRead.get(namespace) ?? 0) + bytes;
    if (total === 0) this.#bytesBeingRead.delete(namespace);
    else this.#bytesBeingRead.set(namespace, total);
    return total;
  }

  /** The address of a pod changes, so its certificate has the pod's DNS name. */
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

/** The names of OpenSSL's and Node's errors have underscores, those of the system have none. */
function isCertificateError(error: unknown): boolean {
  const code =
    typeof error === "object" && error !== null && "code" in error ? String(error.code) : "";
  return code.includes("_") && !code.startsWith("HPE_");
}

async function answerOf(sent: ClientRequest): Promise<IncomingMessage> {
  const { promise, resolve, reject } = Promise.withResolvers<IncomingMessage>();
  sent.once("response", resolve);
  sent.on("error", reject);
  sent.end();
  return await promise;
}

function messageIn(problem: string): string {
  const { message } = z.object({ message: z.string() }).parse(JSON.parse(problem));
  return message;
}
