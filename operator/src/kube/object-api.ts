import {
  HttpMethod,
  KubernetesObjectApi,
  PatchStrategy,
  type KubernetesObject,
  type RequestContext,
  type ResponseContext,
} from "@kubernetes/client-node";
import type { Manifest } from "../base/object.ts";

/** The type of a response that `processResponse` returns unchanged. */
const UNCHANGED = "unchanged";

/**
 * An API client that can send and receive plain JSON. The library's own methods convert every
 * object to instances of its classes and back, which costs memory and drops unknown fields.
 */
export class ObjectApi extends KubernetesObjectApi {
  /**
   * Creates or updates an object by server-side apply, taking over fields of other managers, and
   * returns the result. It sends the manifest unchanged, so that the API server can reject
   * misspelled fields. With `dryRun`, the object is validated but not saved.
   */
  async apply(
    manifest: Manifest,
    fieldManager: string,
    dryRun: boolean,
  ): Promise<KubernetesObject> {
    // Pass a copy, because `specUriPath` modifies its argument.
    const { apiVersion, kind, metadata } = manifest;
    const path = await this.specUriPath({ apiVersion, kind, metadata: { ...metadata } }, "patch");
    const context = this.#request(path, HttpMethod.PATCH);
    context.setHeaderParam("Content-Type", PatchStrategy.ServerSideApply);
    context.setQueryParam("fieldManager", fieldManager);
    context.setQueryParam("force", "true");
    if (dryRun) context.setQueryParam("dryRun", "All");
    context.setBody(JSON.stringify(manifest));
    return await this.requestPromise(context);
  }

  /**
   * Sends a GET request to an API path, and returns the parsed JSON. Throws for an error status.
   */
  async getJson<T extends object>(path: string): Promise<T> {
    const context = this.#request(path, HttpMethod.GET);
    return await this.requestPromise<T>(context, UNCHANGED);
  }

  /**
   * Creates an object from the unchanged manifest, and returns it as the API server stores it. With
   * `dryRun`, it passes through admission but is not saved.
   */
  async post<T extends Manifest>(manifest: T, dryRun: boolean): Promise<T> {
    const { apiVersion, kind, metadata } = manifest;
    const path = await this.specUriPath({ apiVersion, kind, metadata: { ...metadata } }, "create");
    const context = this.#request(path, HttpMethod.POST);
    context.setHeaderParam("Content-Type", "application/json");
    if (dryRun) context.setQueryParam("dryRun", "All");
    context.setBody(JSON.stringify(manifest));
    return await this.requestPromise<T>(context, UNCHANGED);
  }

  /**
   * Parses a successful response of the type `UNCHANGED` as plain JSON, which keeps the fields that
   * the library doesn't know. Leaves all other responses to the library.
   */
  protected override async processResponse<T extends KubernetesObject>(
    response: ResponseContext,
    type?: string,
  ): Promise<T> {
    return type === UNCHANGED && response.httpStatusCode < 300
      ? (JSON.parse(await response.body.text()) as T)
      : await super.processResponse(response, type);
  }

  /** Prepares a request that accepts JSON, without sending it. */
  #request(path: string, method: HttpMethod): RequestContext {
    const context = this.configuration.baseServer.makeRequestContext(path, method);
    context.setHeaderParam("Accept", "application/json");
    return context;
  }
}
