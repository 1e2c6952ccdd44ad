import { mkdir, writeFile } from "node:fs/promises";
import { join } from "node:path";

/** Collects errors instead of throwing them, so that the remaining diagnostics are saved. */
export class CollectedErrors {
  readonly lines: string[] = [];

  async note<T>(work: Promise<T>): Promise<T | undefined> {
    try {
      return await work;
    } catch (error) {
      this.lines.push(error instanceof Error ? error.message : String(error));
      return undefined;
    }
  }

  /** Writes `problems.txt` if there were errors. */
  async write(folder: string): Promise<void> {
    if (this.lines.length === 0) return;
    await writeFile(join(folder, "problems.txt"), `${this.lines.join("\n\n")}\n`).catch(
      (error: unknown) => {
        console.error(
          `Can't write to ${folder}: ${String(error)}. Collected errors: ${this.lines.join("; ")}`,
        );
      },
    );
  }
}

/** Saves every object except secrets in `objects/<kind>.yaml`, and a list of events and pods. */
export async function collectObjects(
  kubectl: (args: readonly string[]) => Promise<string>,
  folder: string,
  problems: CollectedErrors,
): Promise<void> {
  const limit = "--request-timeout=20s";
  const texts: Readonly<Record<string, readonly string[]>> = {
    "events.txt": ["get", "events", "-A", "--sort-by=.lastTimestamp", "-o", "wide"],
    "pods.txt": ["get", "pods", "-A", "-o", "wide"],
    "nodes.txt": ["get", "nodes", "-o", "wide"],
  };
  const save = async (file: string, args: readonly string[]) =>
    writeFile(join(folder, file), await kubectl(args));
  for (const [file, args] of Object.entries(texts)) {
    await problems.note(save(file, [...args, limit]));
  }
  const kinds = await problems.note(
    kubectl(["api-resources", "--verbs=list", "-o", "name", limit]),
  );
  await problems.note(mkdir(join(folder, "objects"), { recursive: true }));
  for (const kind of (kinds ?? "").split("\n")) {
    if (kind === "" || kind === "secrets" || kind.startsWith("events")) continue;
    await problems.note(
      save(join("objects", `${kind}.yaml`), ["get", kind, "-A", "-o", "yaml", limit]),
    );
  }
}
