import { readFile, stat } from "node:fs/promises";
import { hostname } from "node:os";
import { dirname, resolve } from "node:path";
import { messageOf, MetaMasterError } from "../../base/errors.ts";
import { configWarnings, crossCheck, memberIssues } from "./checks.ts";
import { ConfigDocument } from "./document.ts";
import { applyOverrides, fromEnvironment, fromFlags, type Override } from "./overrides.ts";
import { explainIssue, problemText, type PlainIssue, type Problem } from "./config-issues.ts";
import { configSchema, type Config } from "./config-schema.ts";
import { realPath } from "./real-path.ts";
import { pathText } from "./schema-walk.ts";
import { overridesOf, readSettings, type Settings } from "./settings-file.ts";

export const DEFAULT_CONFIG_FILE = "metamaster.yaml";
const FILE_BYTES_MAX = 1024 * 1024;

/** Where a configuration comes from: a file, and the flags and variables that override it. */
export interface ConfigSource {
  /** The path of the YAML file, absolute or relative to the working directory. */
  readonly file: string;
  /** `path=value`, as given to --set. */
  readonly assignments: readonly string[];
  readonly environment: Readonly<Record<string, string | undefined>>;
  /**
   * If true, the symbolic links in `dataDirectory` are not resolved, because that would block if
   * its disk hangs.
   */
  readonly keepsLinks?: boolean;
}

/** A valid configuration, together with the sources of its values. */
export interface LoadedConfig {
  /** The settings in effect, with defaults, the member's name and absolute paths filled in. */
  readonly config: Config & { readonly member: string };
  readonly file: string;
  readonly document: ConfigDocument;
  readonly overrides: readonly Override[];
  /** The settings as they were written, with overrides applied. */
  readonly input: Readonly<Record<string, unknown>>;
  readonly warnings: readonly string[];
  /** What was read from `settingsFile`, if one is configured. */
  readonly settings?: Settings;
}

/** The error for a configuration that can't be used. It lists every problem at once. */
export class ConfigInvalid extends MetaMasterError {
  readonly problems: readonly Problem[];

  constructor(file: string, problems: readonly Problem[]) {
    const lines = problems.map((problem) => `  ${problemText(problem, file)}`);
    const count = problems.length === 1 ? "1 problem" : `${problems.length} problems`;
    super("ConfigInvalid", `The configuration has ${count}:\n${lines.join("\n")}`, {
      details: { file, problems: problems.length },
    });
    this.problems = problems;
  }
}

/**
 * Reads and validates the configuration: the file, with the overrides from the environment, `--set`
 * and `settingsFile`. Throws `ConfigMissing`, or `ConfigInvalid` with every problem at once.
 */
export async function loadConfig(source: ConfigSource): Promise<LoadedConfig> {
  return await reloadSettings(parseConfig(await readConfigFile(source.file), source));
}

/**
 * Reads `settingsFile`, and returns a copy of the configuration in which its values override all
 * others. Returns `loaded` itself if nothing has changed, or if no such file is configured.
 */
export async function reloadSettings(loaded: LoadedConfig): Promise<LoadedConfig> {
  const { settingsFile } = loaded.config;
  if (settingsFile === undefined) return loaded;
  const settings = await readSettings(settingsFile, loaded.settings);
  if (JSON.stringify(settings) === JSON.stringify(loaded.settings)) return loaded;

  const overrides = [
    ...loaded.overrides.filter(({ source }) => source !== settingsFile),
    ...overridesOf(settings, settingsFile),
  ];
  const input = applyOverrides(loaded.document.value, overrides);
  const { barrier, wal, checkpoint, retention, failover, logging, restoreInPlace } =
    configSchema.parse(input);
  const config = {
    ...loaded.config,
    barrier,
    wal,
    checkpoint,
    retention,
    failover,
    logging,
    restoreInPlace,
  };
  return { ...loaded, config, overrides, input, settings };
}

/**
 * Returns the text of the configuration file. Throws `ConfigMissing` if it can't be read or is
 * larger than 1 MiB.
 */
async function readConfigFile(file: string): Promise<string> {
  try {
    const { size } = await stat(file);
    if (size > FILE_BYTES_MAX) {
      throw new Error(`it has ${size} bytes, more than the limit of ${FILE_BYTES_MAX}`);
    }
    return await readFile(file, "utf8");
  } catch (error) {
    throw new MetaMasterError(
      "ConfigMissing",
      `Can't read the configuration ${resolve(file)}: ${messageOf(error)}.`,
      { details: { file } },
    );
  }
}

/**
 * Validates a configuration like `loadConfig`, but from the text of the file, and without reading
 * `settingsFile`.
 */
export function parseConfig(text: string, source: ConfigSource): LoadedConfig {
  const { file, assignments, environment } = source;
  const document = new ConfigDocument(file, text);
  const sources = [fromEnvironment(environment), fromFlags(assignments)];
  const overrides = sources.flatMap((each) => each.overrides);
  const problems: Problem[] = [...document.problems, ...sources.flatMap((each) => each.problems)];
  // Without a readable file every required setting would be reported as missing.
  if (document.problems.length > 0) throw new ConfigInvalid(file, problems);

  const input = applyOverrides(document.value, overrides);
  const locate = (issues: readonly PlainIssue[]): Problem[] =>
    issues.map((issue) => locateIssue(issue, document, overrides));
  const result = configSchema.safeParse(input);
  if (!result.success) {
    problems.push(...locate(result.error.issues.flatMap((issue) => explainIssue(issue, input))));
    throw new ConfigInvalid(file, sortedByLine(problems));
  }

  const base = dirname(resolve(file));
  const real = source.keepsLinks === true ? (path: string): string => path : realPath;
  problems.push(...locate(crossCheck(result.data, resolve(file), real)));
  if (problems.length > 0) throw new ConfigInvalid(file, sortedByLine(problems));

  const config = withAbsolutePaths(result.data, base, real);
  const warnings = configWarnings(config);
  return { config, file, document, overrides, input, warnings };
}

/** Throws `ConfigInvalid` unless a member can run with this configuration. */
export function checkMemberConfig({ config, file, document, overrides }: LoadedConfig): void {
  const problems = memberIssues(config).map((issue) => locateIssue(issue, document, overrides));
  if (problems.length > 0) throw new ConfigInvalid(file, problems);
}

/** Returns the problems sorted by line, with those that have no line first. */
function sortedByLine(problems: readonly Problem[]): Problem[] {
  return problems.toSorted((a, b) => (a.line ?? 0) - (b.line ?? 0));
}

/**
 * Returns the issue with its line in the file, and with the variable or flag that set the value, if
 * one did.
 */
function locateIssue(
  { path, message }: PlainIssue,
  document: ConfigDocument,
  overrides: readonly Override[],
): Problem {
  const text = pathText(path);
  const override = overrides.findLast((each) => pathText(each.path) === text);
  return {
    path: text,
    message,
    line: document.lineOf(path),
    ...(override === undefined ? {} : { source: override.source }),
  };
}

/**
 * Returns a copy of the configuration with its paths, except `syncDirectory`, resolved against
 * `base`, the file's directory. It also resolves the symbolic links in `dataDirectory` with `real`,
 * and defaults `member` to the host name.
 */
function withAbsolutePaths(
  config: Config,
  base: string,
  real: typeof realPath,
): Config & { readonly member: string } {
  const absolute = (path: string | undefined): string | undefined =>
    path === undefined ? undefined : resolve(base, path);
  const { bucket, bootstrap, backup, election, http } = config;
  const store = <T extends Omit<Config["bucket"], "url">>(settings: T): T => ({
    ...settings,
    caFile: absolute(settings.caFile),
    credentialsDirectory: absolute(settings.credentialsDirectory),
    encryptionKeysDirectory: absolute(settings.encryptionKeysDirectory),
  });

  const dataDirectory = resolve(base, config.dataDirectory);
  return {
    ...config,
    member: config.member ?? hostname().slice(0, 63),
    dataDirectory: real(dataDirectory),
    watchdogSocket: absolute(config.watchdogSocket),
    settingsFile: absolute(config.settingsFile),
    election: { ...election, serviceAccount: resolve(base, election.serviceAccount) },
    bucket: store(bucket),
    bootstrap: { ...bootstrap, from: bootstrap.from && store(bootstrap.from) },
    backup: backup && { ...backup, bucket: store(backup.bucket) },
    http: { ...http, tlsDirectory: absolute(http.tlsDirectory) },
  };
}
