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
 * Requests that the library can't make as needed: it converts every object to instances of its
 * classes and back, which costs memory and drops fields that it doesn't know.
 */
export class ObjectApi extends KubernetesObjectApi {
  /**
   * Server-side apply, which takes over fields of other managers. Sends the manifest unchanged, so
   * that the API server can reject misspelled fields. `dryRun`: validates without saving.
   */
  async apply(
    manifest: Manifest,
    fieldManager: string,
    dryRun: boolean,
  ): Promise<KubernetesObject> {
    // `specUriPath` changes what it gets.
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

  async getJson<T extends object>(path: string): Promise<T> {
    const context = this.#request(path, HttpMethod.GET);
    return await this.requestPromise<T>(context, UNCHANGED);
  }

  /** Sends the manifest unchanged. `dryRun`: passes it through admission without saving it. */
  async post<T extends Manifest>(manifest: T, dryRun: boolean): Promise<T> {
    const { apiVersion, kind, metadata } = manifest;
    const path = await this.specUriPath({ apiVersion, kind, metadata: { ...metadata } }, "create");
    const context = this.#request(path, HttpMethod.POST);
    context.setHeaderParam("Content-Type", "application/json");
    if (dryRun) context.setQueryParam("dryRun", "All");
    context.setBody(JSON.stringify(manifest));
    return await this.requestPromise<T>(context, UNCHANGED);
  }

  /** The library would drop fields that it doesn't know. */
  protected override async processResponse<T extends KubernetesObject>(
    response: ResponseContext,
    type?: string,
  ): Promise<T> {
    return type === UNCHANGED && response.httpStatusCode < 300
      ? (JSON.parse(await response.body.text()) as T)
      : await super.processResponse(response, type);
  }

  #request(path: string, method: HttpMethod): RequestContext {
    const context = this.configuration.baseServer.makeRequestContext(path, method);
    context.setHeaderParam("Accept", "application/json");
    return context;
  }
}
