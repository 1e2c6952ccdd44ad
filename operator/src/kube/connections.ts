import type { KubeConfig } from "@kubernetes/client-node";
import { isDeepStrictEqual } from "node:util";
import { Agent, type Dispatcher } from "undici";

/** How long to wait for the headers of a response, and so also for a watch to begin. */
const HEADERS_MS_MAX = 30_000;

type Options = ReturnType<KubeConfig["createDispatcherOptions"]>;
type Connect = NonNullable<Agent.Options["connect"]>;
type Create = (
  ...args: Parameters<KubeConfig["createDispatcherOptions"]>
) => Dispatcher | undefined;

/** A request to the API server, for metrics. */
export interface ApiRequest {
  /** get (also for lists), watch, post, put, patch or delete. */
  readonly verb: string;
  /** Such as `pods`; empty for requests that aren't about a resource, such as `/version`. */
  readonly resource: string;
}

/** Returns an undici interceptor that calls `onRequest` before it passes each request on. */
function reportRequests(
  onRequest: (request: ApiRequest) => void,
): Dispatcher.DispatcherComposeInterceptor {
  return (dispatch) => (options, handler) => {
    onRequest(requestOf(options.method, options.path));
    return dispatch(options, handler);
  };
}

/**
 * Derives the metric labels of a request. For example,
 * `/apis/apps/v1/namespaces/default/statefulsets/meta?watch=true` has the verb `watch` and the
 * resource `statefulsets`.
 */
export function requestOf(method: string, path: string): ApiRequest {
  const { pathname, searchParams } = new URL(path, "http://api.invalid");
  const [, resource = ""] =
    /^\/(?:api\/[^/]+|apis\/[^/]+\/[^/]+)\/(?:namespaces\/[^/]+\/(?=[^/]))?([^/]+)/.exec(
      pathname,
    ) ?? [];
  return { verb: searchParams.get("watch") === "true" ? "watch" : method.toLowerCase(), resource };
}

/**
 * Patches `kubeConfig` so that all its requests share connections and are reported to `onRequest`,
 * and returns it. By itself, the library (2.0.1) opens a connection with a TLS handshake for every
 * request. It still rereads certificate files for each request, and a new certificate gets new
 * connections.
 *
 * The connections use HTTP/1.1. An aborted request then closes its connection, so that the next
 * request doesn't wait for a server that is gone.
 */
export function withSharedConnections(
  kubeConfig: KubeConfig,
  onRequest?: (request: ApiRequest) => void,
): KubeConfig {
  const original: unknown = Reflect.get(kubeConfig, "createDispatcher");
  if (typeof original !== "function") {
    throw new Error(
      "The Kubernetes library no longer has createDispatcher, so connections can't be shared",
    );
  }

  const create = (original as Create).bind(kubeConfig);
  let last: { readonly options: Options; readonly dispatcher: Dispatcher | undefined } | undefined;
  const shared: Create = (cluster, agentOptions) => {
    const options = kubeConfig.createDispatcherOptions(cluster, agentOptions);
    if (last !== undefined && isDeepStrictEqual(last.options, options)) return last.dispatcher;

    // Running watches keep their connections.
    last?.dispatcher?.close(() => undefined);
    const made =
      options.type === "agent"
        ? new Agent({
            allowH2: false,
            headersTimeout: HEADERS_MS_MAX,
            connect: options.connect as Connect,
          })
        : create(cluster, agentOptions);
    const dispatcher = onRequest === undefined ? made : made?.compose(reportRequests(onRequest));
    last = { options, dispatcher };
    return dispatcher;
  };

  // Replace a private method, because the library has no setting for this.
  Reflect.set(kubeConfig, "createDispatcher", shared);
  return kubeConfig;
}
