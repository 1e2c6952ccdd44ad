/**
 * How serious a problem is. With `Error` the member can't do all of its job. With `Warning` it
 * still can, but a person needs to act.
 */
export type Severity = "Error" | "Warning";

/**
 * The parts of a member that report problems, each with its severity and meaning. A status lists
 * its problems in this order, so that likely causes come before their effects. `make docs`
 * generates docs/reference/problems.md from this table.
 */
export const problemSources = {
  Sync: ["Error", "The member can't start, or can't make its disk match the log."],
  Follow: ["Error", "A standby can't read or apply the log, or can't confirm its claim."],
  Master: [
    "Error",
    "The master fails, is paused, doesn't become healthy, or can't be kept from opening its databases.",
  ],
  Disk: ["Error", "The disk is damaged, rejects writes or doesn't answer."],
  Log: [
    "Error",
    "Writing an entry to the log keeps failing. Barriers succeed only while the tails take the writes.",
  ],
  Takeover: ["Error", "A standby could not take over if the primary failed now."],
  Election: ["Error", "The Kubernetes Lease can't be read, taken or renewed."],
  Successor: ["Error", "Two standbys have the same name, or a standby can't check its tail."],
  Resync: [
    "Error",
    "The member has failed repeatedly in the same way, and waits before it tries again.",
  ],
  Proxy: ["Error", "Clients can't reach the master through the proxy of `OnReply`."],
  Bucket: ["Error", "Requests to the bucket keep failing."],
  Objects: ["Error", "An object that a restore needs is damaged or archived."],
  Certificate: ["Error", "The TLS certificate for requests from other machines can't be used."],
  Shipping: ["Error", "The master's writes don't become durable."],
  Upload: ["Error", "New writes wait for the upload of a large extra file."],
  Checkpoint: ["Error", "Checkpoints fail. The master's writes may still reach the log."],
  Labels: ["Error", "The labels by which the Services select pods can't be set."],
  Files: ["Warning", "Credentials, keys or settings can't be reloaded, so a restart would fail."],
  Retention: [
    "Warning",
    "The primary can't store a snapshot, or can't delete old entries. So the log grows.",
  ],
  Verification: ["Warning", "A check of the disk, the bucket or the master's files fails."],
  Pod: ["Warning", "The sidecar can't watch or replace its pod."],
} as const satisfies Record<string, readonly [Severity, meaning: string]>;

/** The part of a member that reports a problem. */
export type ProblemSource = keyof typeof problemSources;

/** Something that is wrong now. Programs decide by `source` and `code`, never by `message`. */
export interface Problem {
  readonly source: ProblemSource;
  readonly severity: Severity;
  /** An error code from docs/reference/errors.md. */
  readonly code: string;
  /** What is wrong, and what to do. */
  readonly message: string;
  /** The time since which this source has continuously had a problem, in ISO 8601. */
  readonly since: string;
}

/** Finds the first problem that comes from one of these sources. */
export function findProblemFrom(
  problems: readonly Problem[] | undefined,
  ...sources: readonly ProblemSource[]
): Problem | undefined {
  return problems?.find(({ source }) => sources.includes(source));
}

/**
 * Returns the first problem with the severity `Error`, if any. This is the error to show for a
 * member, because its list has likely causes before their effects.
 */
export function firstError(problems: readonly Problem[] | undefined): Problem | undefined {
  return problems?.find(({ severity }) => severity === "Error");
}

/**
 * Lists a member's warnings, without those that may only be effects of an error. Retention and
 * verification need the disk and the bucket, so their warnings are left out during an error.
 */
export function independentWarnings(problems: readonly Problem[] = []): readonly Problem[] {
  const effects: readonly ProblemSource[] =
    firstError(problems) === undefined ? [] : ["Retention", "Verification"];
  return problems.filter(
    ({ source, severity }) => severity === "Warning" && !effects.includes(source),
  );
}

/** Returns the problem that shows that the member's bucket requests are failing now, if any. */
export function bucketFailure(problems: readonly Problem[] | undefined): Problem | undefined {
  return findProblemFrom(problems, "Log", "Bucket");
}

/**
 * Returns whether a problem is caused by the bucket: by the store, the network path to it, or the
 * credentials. A full disk, for example, is not. It returns true for every problem of the sources
 * `Log` and `Bucket`, and for any other error (but no warning) whose code begins with `Bucket`.
 */
export function isCausedByBucket({ source, severity, code }: Problem): boolean {
  if (source === "Log" || source === "Bucket") return true;
  return severity === "Error" && code.startsWith("Bucket");
}

/**
 * Returns the first error that is not caused by the bucket, if any. A paused master counts as an
 * effect of the bucket while requests to the bucket fail.
 */
export function errorApartFromBucket(
  problems: readonly Problem[] | undefined,
): Problem | undefined {
  const isEffect = ({ code }: Problem): boolean =>
    code === "MasterPaused" && bucketFailure(problems) !== undefined;
  return firstError(problems?.filter((each) => !isCausedByBucket(each) && !isEffect(each)));
}

/** The sidecar's exit code if it can't use the bucket at its start. */
export const BUCKET_EXIT_CODE = 4;
