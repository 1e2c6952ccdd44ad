import { closeSync } from "node:fs";
import { rm, writeFile } from "node:fs/promises";
import { statusToken } from "../../../../api/src/status-token.ts";
import type { Clock } from "../../base/clock.ts";
import { messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/logger.ts";
import { fileError } from "../../base/system/node-file-errors.ts";
import type { Problems } from "../../base/problems.ts";
import { formatAddress } from "../config/address.ts";
import type { Config } from "../config/config-schema.ts";
import { directoryId, endpointLabel, httpFile } from "../http/member-client.ts";
import type { ServedMember } from "../http/served-member.ts";
import { CertificateFiles } from "../http/certificate-files.ts";
import { RemoteListener } from "../http/remote-listener.ts";
import { makeToken } from "../http/request-guard.ts";
import { MemberHttp } from "../http/server.ts";
import { createNamelessFile } from "../proc/nameless-file.ts";

export interface ListenersDeps {
  readonly clock: Clock;
  readonly logger: Logger;
  readonly problems: Problems;
  readonly member: ServedMember;
  /** The text of the configuration file, from which the status token of a pod is computed. */
  readonly configText: string;
}

/**
 * Serves the HTTP API: on a loopback address for the master and the command line, and on another
 * one for other machines if it is configured.
 */
export class MemberListeners {
  readonly #config: Config;
  readonly #deps: ListenersDeps;
  readonly #token = makeToken();
  readonly #local: MemberHttp;
  readonly #remote: RemoteListener | undefined;
  /** The certificate for HTTPS. Undefined without `http.tlsDirectory`. */
  readonly #certificate: CertificateFiles | undefined;
  /** The descriptor of the in-memory file with the URL and the token. */
  #inMemory: number | undefined;

  constructor(config: Config, deps: ListenersDeps) {
    this.#config = config;
    this.#deps = deps;
    const { address, remoteAddress, tlsDirectory } = config.http;
    this.#certificate =
      tlsDirectory === undefined ? undefined : new CertificateFiles(tlsDirectory, deps);
    const access = { from: "SameMachine", token: this.#token } as const;
    this.#local = new MemberHttp({ address, access }, deps);
    const { podUid } = config.election;
    this.#remote =
      remoteAddress &&
      new RemoteListener(remoteAddress, {
        ...deps,
        certificate: this.#certificate,
        statusToken: podUid === undefined ? undefined : statusToken(podUid, deps.configText),
      });
  }

  /**
   * Starts the listeners, and returns the URL of the local one. Stores that URL and the API token
   * for the command line, both on the disk and in memory.
   */
  async listen(): Promise<string> {
    const { cluster, member } = this.#config;
    const url = `http://${formatAddress(await this.#local.listen())}`;
    const remote = await this.#remote?.listen();
    await this.#writeEndpointFile(url);
    this.#keepEndpointInMemory(url);

    const scheme = this.#certificate === undefined ? "http" : "https";
    const also =
      remote === undefined ? "" : ` and, read-only, on ${scheme}://${formatAddress(remote)}`;
    this.#deps.logger.info(
      { url, cluster },
      `member ${member} of cluster ${cluster} listens on ${url}${also}`,
    );
    return url;
  }

  /**
   * Writes the URL and the API token to `.metamaster/http.json`, which only this user and root can
   * read.
   */
  async #writeEndpointFile(url: string): Promise<void> {
    const { dataDirectory, member } = this.#config;
    const path = httpFile(dataDirectory);
    try {
      const directory = await directoryId(dataDirectory);
      const content = { url, token: this.#token, pid: process.pid, member, directory };
      // A file that a killed member left behind would keep its mode and owner.
      await rm(path, { force: true });
      await writeFile(path, `${JSON.stringify(content)}\n`, { mode: 0o600 });
    } catch (error) {
      throw fileError(error, "write to", path);
    }
  }

  /**
   * Stores the URL and the API token in an in-memory file, so that commands still work if the data
   * disk fails. Only logs a warning if it can't.
   */
  #keepEndpointInMemory(url: string): void {
    const label = endpointLabel(this.#config.cluster, this.#config.dataDirectory);
    try {
      this.#inMemory = createNamelessFile(label, JSON.stringify({ url, token: this.#token }));
    } catch (error) {
      const what = "Can't keep the token in memory, so commands won't work if the data disk fails";
      this.#deps.logger.warn({ err: error }, `${what}: ${messageOf(error)}`);
    }
  }

  /** Closes the listeners, and removes the stored URL and token from memory and from the disk. */
  async close(): Promise<void> {
    if (this.#inMemory !== undefined) closeSync(this.#inMemory);
    this.#inMemory = undefined;
    await Promise.all([this.#local.close(), this.#remote?.close()]);
    await rm(httpFile(this.#config.dataDirectory), { force: true });
  }
}
