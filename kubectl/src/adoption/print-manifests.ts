import { stringify } from "yaml";
import type { CommandContext } from "../command-context.ts";

/** Prints objects for `kubectl apply`: as YAML that begins with `comments`, or as a JSON list. */
export function printManifests(
  context: CommandContext,
  items: readonly object[],
  comments: readonly string[],
): void {
  context.printResult({ apiVersion: "v1", kind: "List", items }, () => {
    const options = { version: "1.1", aliasDuplicateObjects: false, lineWidth: 0 } as const;
    const documents = items.map((item) => stringify(item, options)).join("---\n");
    return [...comments.map((line) => `# ${line}`), documents.trimEnd()].join("\n");
  });
}
