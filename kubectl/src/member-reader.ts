import type { V1Pod } from "@kubernetes/client-node";
import { HTTP_PORT, SIDECAR_CONTAINER } from "../../crds/src/index.ts";
import { nameOf } from "../../operator/src/base/object.ts";
import { servesHttps } from "../../operator/src/members/observe-members.ts";
import { parseMemberReport, type MemberReport } from "../../operator/src/members/status-client.ts";
import type { Clock } from "../../sidecar/src/base/clock.ts";
import { withDeadline } from "../../sidecar/src/base/concurrency/deadline.ts";
import { messageOf } from "../../sidecar/src/base/errors.ts";
import { TimeoutFailure } from "./failure.ts";
import { ApiError, type KubeApi } from "./kube-api.ts";

/** A firewall between the API server and the pods drops packets silently. */
const PROXY_MS_MAX = 1500;
const EXEC_MS_MAX = 4000;

/**
 * Reads members' reports from outside of the Kubernetes cluster. The API server forwards the
 * request to the pod. If a firewall or a NetworkPolicy prevents that, the pod's kubelet runs the
 * command `metamaster status`.
 */
export class MemberReader {
  readonly #api: Pick<KubeApi, "text" | "kubectl" | "namespace">;
  readonly #clock: Clock;
  /** Why members didn't answer, by the names of their pods. They aren't asked again until `reset`. */
  readonly failures = new Map<string, string>();
  /** How members can be reached; undefined: no member has answered yet. */
  #way: "Proxy" | "Exec" | undefined;

  constructor(api: Pick<KubeApi, "text" | "kubectl" | "namespace">, clock: Clock) {
    this.#api = api;
    this.#clock = clock;
  }

  /** Each answer takes a second, and CPU time of the pod. */
  get isSlow(): boolean {
    return this.#way === "Exec";
  }

  reset(): void {
    this.failures.clear();
  }

  async read(pod: V1Pod): Promise<MemberReport | undefined> {
    const name = nameOf(pod);
    if (this.failures.has(name)) return undefined;
    try {
      return parseMemberReport(await this.#text(name, servesHttps(pod)));
    } catch (error) {
      this.failures.set(name, reasonOf(error));
      return undefined;
    }
  }

  /** `isPrivate`: only clients with a certificate get an answer, and the API server has none. */
  async #text(pod: string, isPrivate: boolean): Promise<string> {
    if (this.#way !== "Exec" && !isPrivate) {
      const path = `/api/v1/namespaces/${this.#api.namespace}/pods/${pod}:${HTTP_PORT}/proxy/v1/status`;
      try {
        const text = await this.#api.text(path, { timeoutMs: PROXY_MS_MAX });
        this.#way = "Proxy";
        return text;
      } catch (error) {
        // The API server answers if the pod refuses connections or a permission is missing. If it
        // can reach other members, the network isn't the problem of this one.
        if (error instanceof ApiError || this.#way === "Proxy") throw error;
      }
    }
    const text = await this.#exec(pod);
    this.#way ??= "Exec";
    return text;
  }

  async #exec(pod: string): Promise<string> {
    const command = ["metamaster", "status", "--output", "json"];
    const timeoutError = (): Error =>
      new TimeoutFailure(`no answer within ${EXEC_MS_MAX / 1000} s`);
    return await withDeadline({ clock: this.#clock, ms: EXEC_MS_MAX, timeoutError }, (signal) =>
      this.#api.kubectl(["exec", pod, "-c", SIDECAR_CONTAINER, "--", ...command], {
        signal,
        // The command exits with an error if the member is halted.
        anyExitCode: true,
      }),
    );
  }
}

function reasonOf(error: unknown): string {
  const message = messageOf(error);
  if (error instanceof ApiError && error.status === 403)
    return "you lack the permission to get pods/proxy, which the ClusterRole `edit` includes";
  if (error instanceof TimeoutFailure) return "it hangs, or its node can't be reached";
  // The API server passes on only the text of this error.
  return message.includes("connection refused")
    ? "its sidecar is starting, or has crashed"
    : message;
}
