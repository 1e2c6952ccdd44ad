import {
  ApiException,
  HttpMethod,
  RequestContext,
  type KubeConfig,
  type KubernetesObject,
} from "@kubernetes/client-node";
import { fetch } from "undici";
import { ListSplitter } from "./list-splitter.ts";

const PAGE_OBJECTS = 100;

/** The query parameters of a list request. */
export interface ListQuery {
  readonly labelSelector?: string | undefined;
  readonly fieldSelector?: string;
  readonly resourceVersion?: string;
}

/**
 * Lists the objects at an API path page by page, and passes each to `take` exactly as the API
 * server sent it. Only one object is in memory at a time, unless `take` keeps it. Returns the
 * list's resource version, or undefined if `take` stopped the listing by returning false.
 */
export async function listEach(
  kubeConfig: KubeConfig,
  path: string,
  query: ListQuery,
  take: (object: KubernetesObject) => boolean,
): Promise<string | undefined> {
  for (let next = ""; ;) {
    const splitter = new ListSplitter();
    const page = {
      ...query,
      limit: String(PAGE_OBJECTS),
      continue: next,
      ...(next === "" ? {} : { resourceVersion: "" }),
    };
    for await (const chunk of await fetchBodyStream(kubeConfig, path, page)) {
      for (const item of splitter.push(chunk)) {
        if (!take(JSON.parse(item) as KubernetesObject)) return undefined;
      }
    }

    const { metadata } = JSON.parse(splitter.rest) as {
      readonly metadata: { readonly continue?: string; readonly resourceVersion: string };
    };
    next = metadata.continue ?? "";
    if (next === "") return metadata.resourceVersion;
  }
}

/**
 * Sends an authenticated GET request, and returns the body as a stream, where the library would
 * read all of it first. Throws `ApiException` unless the status is 200.
 */
async function fetchBodyStream(
  kubeConfig: KubeConfig,
  path: string,
  query: Readonly<Record<string, string | undefined>>,
): Promise<AsyncIterable<Uint8Array>> {
  const url = new URL(`${kubeConfig.getCurrentCluster()?.server ?? ""}${path}`);
  for (const [name, value = ""] of Object.entries(query)) {
    if (value !== "") url.searchParams.set(name, value);
  }

  const context = new RequestContext(url.href, HttpMethod.GET);
  await kubeConfig.applySecurityAuthentication(context);
  const dispatcher = context.getDispatcher();
  const response = await fetch(url, {
    headers: context.getHeaders(),
    ...(dispatcher === undefined ? {} : { dispatcher }),
  });
  if (response.status === 200 && response.body !== null) return response.body;
  throw new ApiException(response.status, `Can't list ${path}`, await response.text(), {});
}
