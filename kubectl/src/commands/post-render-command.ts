import { text } from "node:stream/consumers";
import { savedRelease, withoutObjects } from "../adoption/helm-release.ts";
import { Objects } from "../adoption/objects.ts";
import { readRecord, recordName } from "../adoption/record.ts";
import type { CommandContext } from "../command-context.ts";
import { exitCodes } from "../exit-codes.ts";
import { Failure } from "../failure.ts";

/**
 * Acts as Helm's post-renderer: copies a chart's manifests from `input` to stdout, without the
 * objects that the cluster `name` has taken from its release. Returns the exit code 0, or throws a
 * `Failure` if it has taken none.
 */
export async function postRenderCommand(
  context: CommandContext,
  name: string,
  input: NodeJS.ReadableStream,
): Promise<number> {
  // `kubectl proxy` shares our standard input, so read it first.
  const manifest = await text(input);
  const objects = new Objects(await context.api());
  const record = await readRecord(objects, name);
  const release =
    record?.original?.release ?? savedRelease(await objects.find("StatefulSet", name));
  if (release === undefined) {
    throw new Failure(
      `There is no ConfigMap ${recordName(name)} with a Helm release in the namespace ${objects.namespace}.`,
      `Check the name and --namespace. If ${name} has left MetaMaster, run Helm without this post-renderer.`,
    );
  }
  context.terminal.out(withoutObjects(manifest, release, objects.namespace));
  return exitCodes.ok;
}
