import type { V1Pod } from "@kubernetes/client-node";
import { statusHeaders } from "../../api/src/status-token.ts";
import { HTTP_PORT, SIDECAR_CONTAINER } from "../../crds/src/index.ts";
import { nameOf } from "../../operator/src/base/object.ts";
import { servesHttps } from "../../operator/src/members/observe-members.ts";
import { parseMemberReport, type MemberReport } from "../../operator/src/members/status-client.ts";
import type { Clock } from "../../sidecar/src/base/clock.ts";
import { withDeadline } from "../../sidecar/src/base/concurrency/deadline.ts";
import { messageOf } from "../../sidecar/src/base/errors.ts";
import { TimeoutFailure } from "./failure.ts";
import { ApiError, type KubeApi } from "./kube-api.ts";

/**
 * The timeout for a request to a pod. It is short, because a firewall may drop packets silently.
 */
const PROXY_MS_MAX = 1500;
const EXEC_MS_MAX = 4000;

/**
 * Reads the members' status reports from outside the Kubernetes cluster. Normally the API server
 * forwards an HTTP request to the pod. If a firewall or a NetworkPolicy prevents that, the reader
 * runs `metamaster status` in the pod with `kubectl exec`.
 */
export class MemberReader {
  readonly #api: Pick<KubeApi, "text" | "kubectl" | "namespace">;
  readonly #clock: Clock;
  /** Why members didn't answer, by the names of their pods. They aren't asked again until `reset`. */
  readonly failures = new Map<string, string>();
  /** How the members can be reached. Undefined until one has answered. */
  #way: "Proxy" | "Exec" | undefined;

  constructor(api: Pick<KubeApi, "text" | "kubectl" | "namespace">, clock: Clock) {
    this.#api = api;
    this.#clock = clock;
  }

  /**
   * Returns whether reports come through `kubectl exec`, which takes about a second each time and
   * uses the pod's CPU.
   */
  get isSlow(): boolean {
    return this.#way === "Exec";
  }

  /** Forgets all failures, so that `read` asks those members again. */
  reset(): void {
    this.failures.clear();
  }

  /**
   * Fetches the status report of a pod's member. If that fails, records the reason in `failures`
   * and returns undefined. Such a pod is not asked again until `reset`.
   */
  async read(pod: V1Pod): Promise<MemberReport | undefined> {
    const name = nameOf(pod);
    if (this.failures.has(name)) return undefined;
    try {
      return parseMemberReport(await this.#fetchStatus(pod));
    } catch (error) {
      this.failures.set(name, reasonOf(error, pod));
      return undefined;
    }
  }

  /**
   * Fetches a member's status as JSON text through the API server's proxy, and remembers which way
   * works. It falls back to `kubectl exec` only if the proxy gives no response and has not reached
   * any member yet. It skips the proxy if the sidecar requires a client certificate, which the API
   * server doesn't have.
   */
  async #fetchStatus(pod: V1Pod): Promise<string> {
    const name = nameOf(pod);
    if (this.#way !== "Exec" && !servesHttps(pod)) {
      const path = `/api/v1/namespaces/${this.#api.namespace}/pods/${name}:${HTTP_PORT}/proxy/v1/status`;
      try {
        const text = await this.#api.text(path, {
          timeoutMs: PROXY_MS_MAX,
          headers: statusHeaders(pod),
        });
        this.#way = "Proxy";
        return text;
      } catch (error) {
        // Fall back to exec only if the network may block the proxy. An ApiError means that the pod
        // refuses connections or a permission is missing. And if the proxy has reached other
        // members, the network is not the problem either.
        if (error instanceof ApiError || this.#way === "Proxy") throw error;
      }
    }

    const text = await this.#exec(name);
    this.#way ??= "Exec";
    return text;
  }

  /** Runs `metamaster status` in a pod and returns its JSON. Throws `TimeoutFailure` after 4 s. */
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

/** Turns the error of a status request into a phrase that explains why the member didn't answer. */
function reasonOf(error: unknown, pod: V1Pod): string {
  const message = messageOf(error);
  if (error instanceof ApiError && error.status === 403) {
    return "you lack the permission to get pods/proxy, which the ClusterRole `edit` includes";
  }
  if (error instanceof TimeoutFailure) return "it hangs, or its node can't be reached";
  // The API server passes on only the text of this error.
  if (!message.includes("connection refused")) return message;
  return pod.metadata?.deletionTimestamp === undefined
    ? "its sidecar is starting, or has crashed"
    : "its pod is being deleted";
}
