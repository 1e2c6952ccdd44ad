import type { Clock } from "../../base/clock.ts";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import { LastGood, readSmallFile } from "../../base/last-good.ts";
import { checkCertificates } from "../../base/pem.ts";
import { SystemClock } from "../../base/system/system-clock.ts";

/** The address of the API server and the credentials for it. */
export interface KubeAccess {
  /** https://host:port */
  readonly url: string;
  /** The namespace of this pod. */
  readonly namespace: string;
  /** Returns the server's CA as PEM. Call it before every request, because the CA may change. */
  ca(): Promise<string>;
  /** Returns the current bearer token of the pod's ServiceAccount. */
  token(): Promise<string>;
  /** Returns why the CA or the token can't be reloaded, while its previous value stays in use. */
  warning?(): string | undefined;
}

/**
 * Where the kubelet mounts the ServiceAccount's files. See
 * kubernetes.io/docs/tasks/run-application/access-api-from-pod.
 */
const serviceAccountDirectory = "/var/run/secrets/kubernetes.io/serviceaccount";
const fileBytesMax = 1 << 20;
/** How long a file is cached. The kubelet replaces a token minutes before it expires. */
const maxAgeMs = 1000;

/**
 * Reads the API server's address and the credentials from the environment variables and files that
 * every pod has. Throws `KubeNotInCluster` if one is missing, or if the address or the namespace is
 * invalid.
 */
export async function inClusterAccess(
  environment: Readonly<Record<string, string | undefined>>,
  directory = serviceAccountDirectory,
  clock: Clock = new SystemClock(),
): Promise<KubeAccess> {
  const { KUBERNETES_SERVICE_HOST: host, KUBERNETES_SERVICE_PORT: port = "443" } = environment;
  if (host === undefined || host === "") {
    throw notInCluster("KUBERNETES_SERVICE_HOST is not set");
  }
  const urlHost = host.includes(":") ? `[${host}]` : host;
  const url = `https://${urlHost}:${port}`;
  if (!URL.canParse(url)) throw notInCluster(`${url} is not a valid address`);

  const ca = reloadingFile(`${directory}/ca.crt`, checkCertificates, clock);
  const token = reloadingFile(`${directory}/token`, checkToken, clock);
  const namespace = (await readText(`${directory}/namespace`)).trim();
  if (!/^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/.test(namespace)) {
    throw notInCluster(`${directory}/namespace does not contain a valid name`);
  }

  // Read both files now, so that a missing one is reported before the first request.
  await Promise.all([ca.current(), token.current()]);
  return {
    url,
    namespace,
    ca: () => ca.current(),
    token: async () => (await token.current()).trim(),
    warning: () => token.warning ?? ca.warning,
  };
}

/**
 * Returns a cache of a file's text that reloads the file when the text is a second old. If a reload
 * fails, or `check` throws for the new text, the cache keeps the previous text. The text of the
 * first read is not checked.
 */
function reloadingFile(
  path: string,
  check: (text: string) => void,
  clock: Clock,
): LastGood<string> {
  const read = async (previous: string | undefined): Promise<string> => {
    if (previous === undefined) return await readText(path);
    const text = await readSmallFile(path, fileBytesMax);
    if (text !== previous) check(text);
    return text;
  };
  return new LastGood({ clock, maxAgeMs, what: `The ServiceAccount's file ${path}`, read });
}

/** Throws unless the text is one word of printable ASCII characters. */
function checkToken(text: string): void {
  if (!/^[\x21-\x7e]+$/.test(text.trim())) throw new Error("it has no token");
}

/** Reads a file of the ServiceAccount. Throws `KubeNotInCluster` if that fails. */
async function readText(path: string): Promise<string> {
  try {
    return await readSmallFile(path, fileBytesMax);
  } catch (error) {
    throw notInCluster(`${path} can't be read (${messageOf(error)})`);
  }
}

function notInCluster(why: string): MetaMasterError {
  return new MetaMasterError(
    "KubeNotInCluster",
    `This process does not run in a Kubernetes pod: ${why}.`,
  );
}
