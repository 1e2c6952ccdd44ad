import { readFile } from "node:fs/promises";
import { messageOf } from "../../base/errors.ts";
import { isObject } from "../../base/text/json.ts";
import { configSchema } from "./config-schema.ts";
import { applyOverrides, type Override } from "./overrides.ts";
import { explainIssue } from "./config-issues.ts";

/** No valid value of these settings stops a member, so all members may get it at once. */
export const RELOADED_SETTINGS = [
  "wal.maxDelay",
  "wal.maxRetained",
  "checkpoint.interval",
  "checkpoint.walBytes",
  "retention.snapshots",
  "retention.window",
  "retention.gracePeriod",
  "restoreInPlace",
  "failover.restartGrace",
  "logging.level",
] as const;

/** Garbage collection by the default values could delete what the user wants to keep. */
const KEEP_EVERYTHING = { path: ["retention", "window"], value: "3650d" };
/** The default would allow what the owner may have forbidden. A value of the file replaces this. */
const FORBID_UNDO = { path: ["restoreInPlace"], value: "Forbid" };

export interface Settings {
  /** The last valid value of each setting, as it was written. */
  readonly values: Readonly<Record<string, unknown>>;
  /** Why a value of the file is not in use. */
  readonly problem: string | undefined;
}

/** Never rejects: a wrong value must not stop a member, or keep it from starting. */
export async function readSettings(file: string, before?: Settings): Promise<Settings> {
  const values = { ...before?.values };
  const problems: string[] = [];
  try {
    const found: unknown = JSON.parse(await readFile(file, "utf8"));
    for (const name of RELOADED_SETTINGS) {
      const value = isObject(found) ? found[name] : undefined;
      const fault = faultOf(name, value);
      if (fault === undefined) values[name] = value;
      else problems.push(`${name}: ${fault}`);
    }
  } catch (error) {
    problems.push(`${file}: ${messageOf(error)}`);
  }
  if (problems.length === 0) return { values, problem: undefined };
  const effect =
    (hasRetention(values) ? "" : ", and deletes nothing in the bucket") +
    ("restoreInPlace" in values ? "" : ", and refuses a restore in place");
  const problem = `Can't apply ${problems.join("; ")}. Until that is corrected, the member uses the previous or default value${effect}.`;
  return { values, problem };
}

export function overridesOf({ values }: Settings, source: string): readonly Override[] {
  return [
    { ...FORBID_UNDO, source },
    ...Object.entries(values).map(([name, value]) => ({ path: name.split("."), value, source })),
    ...(hasRetention(values) ? [] : [{ ...KEEP_EVERYTHING, source }]),
  ];
}

function hasRetention(values: Settings["values"]): boolean {
  return RELOADED_SETTINGS.every((name) => !name.startsWith("retention.") || name in values);
}

function faultOf(name: string, value: unknown): string | undefined {
  if (value === undefined) return "it is missing";
  const input = applyOverrides({}, [{ path: name.split("."), value, source: "" }]);
  const issue = configSchema
    .safeParse(input)
    .error?.issues.find(({ path }) => path.join(".") === name);
  return issue && explainIssue(issue, input)[0]?.message;
}
