import { parse as parseYaml } from "yaml";
import { messageOf } from "../../base/errors.ts";
import { isObject } from "../../base/text/json.ts";
import { unknownKeyMessage, type Problem } from "./config-issues.ts";
import { nodeAt, pathText, settingsBelow, type SchemaNode } from "./schema-walk.ts";
import { nearest } from "./suggest.ts";

/**
 * A value that replaces the one in the configuration file. It comes from an environment variable, a
 * flag or the settings file.
 */
export interface Override {
  readonly path: readonly (string | number)[];
  readonly value: unknown;
  /** Where the value came from, such as `METAMASTER_WAL_MAX_DELAY` or `--set wal.maxDelay`. */
  readonly source: string;
}

export interface Overrides {
  readonly overrides: readonly Override[];
  readonly problems: readonly Problem[];
}

const PREFIX = "METAMASTER_";

/**
 * Kubernetes gives each container variables for the Services in its namespace, such as
 * METAMASTER_BUCKET_PORT for a Service `metamaster-bucket`. These are the endings of their names.
 */
const SERVICE_LINK_ENDINGS = [
  /_SERVICE_HOST$/,
  /_SERVICE_PORT_\w+$/,
  /_PORT$/,
  /_PORT_\d+_(TCP|UDP|SCTP)(_PROTO|_ADDR)?$/,
];

/** Returns whether a variable's name looks like one that Kubernetes sets for a Service. */
function isServiceLink(name: string): boolean {
  return SERVICE_LINK_ENDINGS.some((ending) => ending.test(name));
}

/**
 * Returns the environment variable for a setting, such as `METAMASTER_WAL_MAX_DELAY` for
 * `wal.maxDelay`.
 */
function environmentName(path: string): string {
  return PREFIX + path.replaceAll(/[A-Z]/g, "_$&").replaceAll(".", "_").toUpperCase();
}

/**
 * Reads settings from METAMASTER_ variables. An unknown variable is a problem if it looks like a
 * misspelled setting, and is ignored otherwise. Kubernetes' variables for Services are always
 * ignored.
 */
export function fromEnvironment(
  environment: Readonly<Record<string, string | undefined>>,
): Overrides {
  const known = new Map(settingsBelow().map((node) => [environmentName(node.path), node]));
  const overrides: Override[] = [];
  const problems: Problem[] = [];
  for (const [name, text] of Object.entries(environment)) {
    if (!name.startsWith(PREFIX) || text === undefined || isServiceLink(name)) continue;
    const node = known.get(name);
    if (node !== undefined) {
      addValue({ overrides, problems }, node, { path: node.path.split("."), source: name }, text);
      continue;
    }

    const near = nearest(
      name.slice(PREFIX.length),
      [...known.keys()].map((each) => each.slice(PREFIX.length)),
    );
    const isMisspelled =
      near !== undefined && Math.abs(PREFIX.length + near.length - name.length) <= 1;
    if (isMisspelled && !isReservedVariable(name)) {
      problems.push({
        path: "",
        line: undefined,
        source: name,
        message: `unknown variable; did you mean ${PREFIX}${near}?`,
      });
    }
  }
  return { overrides, problems };
}

/**
 * Returns whether MetaMaster uses this variable for something other than a setting: `run` sets it
 * for the master, or the command line reads it.
 */
function isReservedVariable(name: string): boolean {
  return ["METAMASTER_URL", "METAMASTER_EPOCH", "METAMASTER_CONFIG", "METAMASTER_SYNC"].includes(
    name,
  );
}

/**
 * Reads settings from the command line, where each assignment is `path=value`, as given to --set.
 * Returns a problem for each one that is malformed or unknown.
 */
export function fromFlags(assignments: readonly string[]): Overrides {
  const overrides: Override[] = [];
  const problems: Problem[] = [];
  for (const assignment of assignments) {
    const equals = assignment.indexOf("=");
    const name = equals < 0 ? assignment : assignment.slice(0, equals);
    const source = `--set ${name}`;
    const path = parsePath(name);
    if (equals < 0 || path === undefined) {
      problems.push({
        path: "",
        line: undefined,
        source,
        message: "expected --set path=value, like --set wal.maxDelay=200ms",
      });
      continue;
    }

    const node = nodeAt(path);
    if (node === undefined) {
      // Only the unknown part is compared: as a whole, bucket.log is close to bucket.url.
      const at = path.findIndex((_, index) => nodeAt(path.slice(0, index + 1)) === undefined);
      problems.push({
        path: "",
        line: undefined,
        source,
        message: unknownKeyMessage(path.slice(0, at), String(path[at])),
      });
      continue;
    }

    addValue({ overrides, problems }, node, { path, source }, assignment.slice(equals + 1));
  }
  return { overrides, problems };
}

/**
 * Splits a setting's path, so that `proxy[0].listen` becomes `["proxy", 0, "listen"]`. Returns
 * undefined if the path is malformed.
 */
function parsePath(text: string): (string | number)[] | undefined {
  if (!/^[A-Za-z]+(\[\d{1,3}\])?(\.[A-Za-z]+(\[\d{1,3}\])?)*$/.test(text)) return undefined;
  return text
    .replaceAll(/\[(\d+)\]/g, ".$1")
    .split(".")
    .map((part) => (/^\d+$/.test(part) ? Number(part) : part));
}

/**
 * Parses `text` as a setting's value, and appends an override to `found`, or a problem if it is
 * invalid YAML. The value of a string setting is taken as it is, so that `member=007` stays text.
 */
function addValue(
  found: { overrides: Override[]; problems: Problem[] },
  { type }: SchemaNode,
  { path, source }: Omit<Override, "value">,
  text: string,
): void {
  try {
    found.overrides.push({ path, value: type === "string" ? text : parseYaml(text), source });
  } catch (error) {
    const message = `the value is not valid YAML: ${messageOf(error)}`;
    found.problems.push({ path: pathText(path), line: undefined, source, message });
  }
}

/** Returns a copy of the file's settings with the overrides in it. Later overrides win. */
export function applyOverrides(
  value: Record<string, unknown>,
  overrides: readonly Override[],
): Record<string, unknown> {
  const result = structuredClone(value);
  for (const { path, value: overriding } of overrides) setAt(result, path, overriding);
  return result;
}

/**
 * Sets the value at `path` inside `root`, and creates the missing sections and lists on the way.
 */
function setAt(
  root: Record<string, unknown>,
  path: readonly (string | number)[],
  value: unknown,
): void {
  let holder: Record<string | number, unknown> | unknown[] = root;
  path.forEach((part, index) => {
    if (index === path.length - 1) {
      Reflect.set(holder, part, value);
      return;
    }
    const inner: unknown = Reflect.get(holder, part);
    const empty = typeof path[index + 1] === "number" ? [] : {};
    const next: Record<string | number, unknown> | unknown[] =
      isObject(inner) || Array.isArray(inner) ? inner : empty;
    if (next !== inner) Reflect.set(holder, part, next);
    holder = next;
  });
}
