import { mkdir, mkdtemp } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { binaryPath, type ServerName } from "./catalog.ts";
import { freePort } from "../tools/free-port.ts";
import { GuardedProcess } from "./guarded-process.ts";
import { completeHalfPuts, storedFiles } from "./half-put.ts";

export const accessKey = "metamastertest";
export const secretKey = "metamaster-test-secret";
/** The key of the Azure account `accessKey`. */
export const accountKey = Buffer.from(secretKey).toString("base64");

interface Launch {
  readonly command: readonly string[];
  readonly env: Record<string, string>;
}

/** These paths respond with 2xx once the server is ready. */
const healthPaths: Readonly<Record<ServerName, string>> = {
  minio: "/minio/health/ready",
  versitygw: "/health",
  "fake-gcs-server": "/_internal/healthcheck",
  // It has no such path, and refuses this request.
  azurite: "/",
};

/** An object store on a free port with a temporary folder. */
export class StoreServer {
  readonly name: ServerName;
  readonly host: string;
  readonly port: number;
  readonly folder: string;
  #process: GuardedProcess;

  private constructor(
    name: ServerName,
    host: string,
    port: number,
    folder: string,
    running: GuardedProcess,
  ) {
    this.name = name;
    this.host = host;
    this.port = port;
    this.folder = folder;
    this.#process = running;
  }

  /** Tests on Kubernetes pass an address as `host` that their pods can reach. */
  static async start(name: ServerName, host = "127.0.0.1"): Promise<StoreServer> {
    const folder = await mkdtemp(join(tmpdir(), `metamaster-${name}-`));
    // Another process may take the port before the server does. The server then ends, and the next
    // attempt uses another port.
    for (let attempt = 1; ; attempt++) {
      const port = await freePort(host);
      const running = await launch(name, host, port, folder);
      try {
        await ready(name, host, port, running);
        return new StoreServer(name, host, port, folder, running);
      } catch (error) {
        await running.stop(attempt < 3 ? "keep" : "remove");
        if (attempt === 3) throw error;
      }
    }
  }

  get endpoint(): string {
    return `http://${this.host}:${this.port}`;
  }

  get pid(): number {
    return this.#process.pid;
  }

  /** Sends SIGKILL and keeps the folder. */
  async kill(): Promise<void> {
    await this.#process.stop("keep");
  }

  /** Starts a killed server again, on the same port and with the same folder. */
  async restart(): Promise<void> {
    const isFakeGcs = this.name === "fake-gcs-server";
    const files = isFakeGcs ? await storedFiles(join(this.folder, "root")) : [];
    this.#process = await launch(this.name, this.host, this.port, this.folder);
    await ready(this.name, this.host, this.port, this.#process);
    await completeHalfPuts(this.endpoint, files);
  }

  async stop(): Promise<void> {
    await this.#process.stop("remove");
  }
}

async function launch(
  name: ServerName,
  host: string,
  port: number,
  folder: string,
): Promise<GuardedProcess> {
  const { command, env } = await launchOf(name, host, port, folder);
  return GuardedProcess.start(command, env, folder);
}

async function launchOf(
  name: ServerName,
  host: string,
  port: number,
  folder: string,
): Promise<Launch> {
  const address = `${host}:${port}`;
  await mkdir(join(folder, "root"), { recursive: true });
  await mkdir(join(folder, "iam"), { recursive: true });
  // Temporary files of a killed server are removed with its folder.
  const scratch = join(folder, "tmp");
  await mkdir(scratch, { recursive: true });
  const { args, env = {} } = await launches[name](address, String(port), folder);
  return { command: [binaryPath(name), ...args], env: { TMPDIR: scratch, ...env } };
}

type Arguments = Promise<{
  readonly args: readonly string[];
  readonly env?: Record<string, string>;
}>;

const launches: Readonly<
  Record<ServerName, (address: string, port: string, folder: string) => Arguments>
> = {
  minio: async (address, _port, folder) => {
    const consoleAddress = `127.0.0.1:${await freePort()}`;
    return {
      args: [
        "server",
        "--address",
        address,
        "--console-address",
        consoleAddress,
        join(folder, "root"),
      ],
      env: {
        MINIO_ROOT_USER: accessKey,
        MINIO_ROOT_PASSWORD: secretKey,
        MINIO_BROWSER: "off",
        MINIO_UPDATE: "off",
        MINIO_CI_CD: "1",
      },
    };
  },
  versitygw: async (address, _port, folder) => {
    const options = ["--keep-alive", "--quiet", "--health", "/health", "--port", address];
    const keys = ["--access", accessKey, "--secret", secretKey, "--iam-dir", join(folder, "iam")];
    return { args: [...options, ...keys, "posix", join(folder, "root")] };
  },
  "fake-gcs-server": async (address, port, folder) => {
    // Its memory backend lists deleted objects.
    const storage = ["-backend", "filesystem", "-filesystem-root", join(folder, "root")];
    const where = ["-scheme", "http", "-host", address.split(":")[0] ?? "", "-port", port];
    return {
      args: [...storage, ...where, "-external-url", `http://${address}`, "-public-host", address],
    };
  },
  azurite: async (address, port, folder) =>
    azuriteLaunch(address.split(":")[0] ?? "", port, folder),
};

export function azuriteLaunch(host: string, port: string, folder: string): Awaited<Arguments> {
  const where = ["--blobHost", host, "--blobPort", port, "--location", folder];
  const options = ["--silent", "--disableTelemetry"];
  return { args: [...where, ...options], env: { AZURITE_ACCOUNTS: `${accessKey}:${accountKey}` } };
}

async function ready(
  name: ServerName,
  host: string,
  port: number,
  running: GuardedProcess,
): Promise<void> {
  const deadline = performance.now() + 30_000;
  while (running.running && performance.now() < deadline) {
    const answer = await fetch(`http://${host}:${port}${healthPaths[name]}`, {
      signal: AbortSignal.timeout(2_000),
    }).catch(() => undefined);
    await answer?.body?.cancel();
    // Otherwise the response may be from another server that uses the port.
    if (answer !== undefined && (answer.ok || name === "azurite") && (await staysUp(running))) {
      return;
    }
    await sleep(30);
  }
  throw new Error(
    `${name} did not get ready on ${host}:${port}. Its last output:\n${running.output}`,
  );
}

/** A server that can't bind its port ends within milliseconds. */
async function staysUp(running: GuardedProcess): Promise<boolean> {
  await sleep(50);
  return running.running;
}
