import type { RunKind, RunStatus, Status } from "../../../crds/src/index.ts";
import type { KubectlPlugin } from "../../cluster/kubectl-plugin.ts";
import { secretKey, type StoreServer } from "../../servers/server.ts";
import { newBucket } from "../../servers/stores.ts";
import { eventually } from "../../tools/wait.ts";
import { applySecret, type MetaCluster } from "../meta-cluster.ts";

export const BACKUP_SECRET = "meta-backups";
/** The tests start the Jobs themselves. */
const LEAP_DAY = "0 0 29 2 *";

export interface BackupSpec {
  readonly bucket: { readonly url: string } & Readonly<Record<string, unknown>>;
  readonly schedule: string;
  readonly drill: object;
}

/** Creates a bucket and its Secret. `check` is the drill's shell command. */
export async function backupSpec(
  { cluster }: MetaCluster,
  store: StoreServer,
  check: string,
): Promise<BackupSpec> {
  await applySecret(cluster, secretKey, BACKUP_SECRET);
  const { url, endpoint } = await newBucket(store);
  const credentials = { secretRef: { name: BACKUP_SECRET } };
  return {
    bucket: { url, endpoint, region: "us-east-1", credentials },
    schedule: LEAP_DAY,
    drill: { schedule: LEAP_DAY, check: ["sh", "-c", check] },
  };
}

/** Throws if the command fails. */
export async function outputOf(plugin: KubectlPlugin, ...args: string[]): Promise<string> {
  const { code, out, err } = await plugin.run(...args);
  if (code !== 0) throw new Error(`${args.join(" ")} ended with ${code}:\n${out}${err}`);
  return out;
}

/** Waits until the status has this state, and a message that matches. */
export async function untilRun(
  meta: MetaCluster,
  kind: RunKind,
  state: RunStatus["state"],
  message = /(?:)/,
): Promise<RunStatus> {
  return await eventually(`the ${kind} is ${state}`, async () => {
    const run = ((await meta.get())["status"] as Status)[kind];
    if (run?.state !== state || !message.test(run.message ?? "")) {
      throw new Error(JSON.stringify(run));
    }
    return run;
  });
}
