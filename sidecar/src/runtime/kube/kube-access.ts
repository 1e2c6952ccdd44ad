import type { Clock } from "../../base/clock.ts";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import { LastGood, readSmallFile } from "../../base/last-good.ts";
import { checkCertificates } from "../../base/pem.ts";
import { SystemClock } from "../../base/system/system-clock.ts";

/** The address of the API server and the credentials for it. */
export interface KubeAccess {
  /** https://host:port */
  readonly url: string;
  /** The pod's own. */
  readonly namespace: string;
  /** PEM of the server's CA. Call it before every request, because the CA may change. */
  ca(): Promise<string>;
  token(): Promise<string>;
  /** Why the CA or the token is an earlier one. */
  warning?(): string | undefined;
}

/** See kubernetes.io/docs/tasks/run-application/access-api-from-pod. */
const mounted = "/var/run/secrets/kubernetes.io/serviceaccount";
const fileBytesMax = 1 << 20;
/** The kubelet replaces a token minutes before it expires. */
const maxAgeMs = 1000;

/** Reads the environment and files that every pod has. Throws `KubeNotInCluster`. */
export async function inClusterAccess(
  environment: Readonly<Record<string, string | undefined>>,
  directory = mounted,
  clock: Clock = new SystemClock(),
): Promise<KubeAccess> {
  const { KUBERNETES_SERVICE_HOST: host, KUBERNETES_SERVICE_PORT: port = "443" } = environment;
  if (host === undefined || host === "") {
    throw notInCluster("KUBERNETES_SERVICE_HOST is not set");
  }
  const url = `https://${host.includes(":") ? `[${host}]` : host}:${port}`;
  if (!URL.canParse(url)) throw notInCluster(`${url} is not a valid address`);
  const ca = reloaded(`${directory}/ca.crt`, checkCertificates, clock);
  const token = reloaded(`${directory}/token`, checkToken, clock);
  const namespace = (await readText(`${directory}/namespace`)).trim();
  if (!/^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/.test(namespace)) {
    throw notInCluster(`${directory}/namespace does not contain a valid name`);
  }
  // Reports missing files now.
  await Promise.all([ca.current(), token.current()]);
  return {
    url,
    namespace,
    ca: () => ca.current(),
    token: async () => (await token.current()).trim(),
    warning: () => token.warning ?? ca.warning,
  };
}

/** `check` throws for a text that must not replace the previous one. */
function reloaded(path: string, check: (text: string) => void, clock: Clock): LastGood<string> {
  const read = async (previous: string | undefined): Promise<string> => {
    if (previous === undefined) return await readText(path);
    const text = await readSmallFile(path, fileBytesMax);
    if (text !== previous) check(text);
    return text;
  };
  return new LastGood({ clock, maxAgeMs, what: `The ServiceAccount's file ${path}`, read });
}

function checkToken(text: string): void {
  if (!/^[\x21-\x7e]+$/.test(text.trim())) throw new Error("it has no token");
}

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
