/**
 * Reads `settingsFile`, a JSON file through which the operator changes some settings without a
 * restart. A wrong value must not stop a member, so the last valid value stays in use. If there has
 * been none and the default could destroy data, a cautious value applies instead.
 */
import { readFile } from "node:fs/promises";
import { OMITTED_DEFAULTS, RELOADED_SETTINGS } from "../../../../api/src/settings.ts";
import { messageOf } from "../../base/errors.ts";
import { isObject } from "../../base/text/json.ts";
import { configSchema } from "./config-schema.ts";
import { applyOverrides, type Override } from "./overrides.ts";
import { explainIssue } from "./config-issues.ts";

/**
 * The override while the retention settings are unknown. With the defaults, garbage collection
 * could delete what the user wants to keep.
 */
const KEEP_EVERYTHING = { path: ["retention", "window"], value: "3650d" };
/**
 * The override until the file has a valid `restoreInPlace`, so that no other source can allow what
 * the owner may have forbidden.
 */
const FORBID_UNDO = { path: ["restoreInPlace"], value: "Forbid" };

export interface Settings {
  /** The last valid value of each setting, as it was written. */
  readonly values: Readonly<Record<string, unknown>>;
  /** Why a value of the file is not in use. */
  readonly problem: string | undefined;
}

/**
 * Reads and validates the settings file. A missing or invalid setting keeps its value from
 * `before`, and `problem` says why. Only those in `OMITTED_DEFAULTS` may be left out, which resets
 * them. Never rejects, because a wrong value must not stop a member or keep it from starting.
 */
export async function readSettings(file: string, before?: Settings): Promise<Settings> {
  const values = { ...before?.values };
  const problems: string[] = [];
  try {
    const found: unknown = JSON.parse(await readFile(file, "utf8"));
    for (const name of RELOADED_SETTINGS) {
      const value = isObject(found) ? found[name] : undefined;
      if (isObject(found) && value === undefined && name in OMITTED_DEFAULTS) {
        delete values[name];
        continue;
      }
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

/**
 * Converts the values of the settings file into overrides. Without a value for `restoreInPlace`
 * they forbid an undo, and without all retention values they keep everything in the bucket.
 */
export function overridesOf({ values }: Settings, source: string): readonly Override[] {
  return [
    { ...FORBID_UNDO, source },
    ...Object.entries(values).map(([name, value]) => ({ path: name.split("."), value, source })),
    ...(hasRetention(values) ? [] : [{ ...KEEP_EVERYTHING, source }]),
  ];
}

/** Returns whether every setting under `retention` has a value. */
function hasRetention(values: Settings["values"]): boolean {
  return RELOADED_SETTINGS.every((name) => !name.startsWith("retention.") || name in values);
}

/**
 * Returns why `value` is missing or invalid for the setting `name`, or undefined if it is valid.
 */
function faultOf(name: string, value: unknown): string | undefined {
  if (value === undefined) return "it is missing";
  const input = applyOverrides({}, [{ path: name.split("."), value, source: "" }]);
  const issue = configSchema
    .safeParse(input)
    .error?.issues.find(({ path }) => path.join(".") === name);
  return issue && explainIssue(issue, input)[0]?.message;
}
