/** `Error`: the member doesn't do all of its job. `Warning`: it does, but it needs a person. */
export type Severity = "Error" | "Warning";

/**
 * The parts of a member that report problems. A status lists its problems in this order, which has
 * those first that explain most. `make docs` writes docs/reference/problems.md from it.
 */
export const problemSources = {
  Sync: ["Error", "The member can't start, or can't bring its disk in line with the log."],
  Follow: ["Error", "A standby can't read or apply the log, or can't confirm its claim."],
  Master: ["Error", "The master fails, doesn't become healthy, or can't be locked out."],
  Disk: ["Error", "The disk is damaged, rejects writes or doesn't answer."],
  Log: ["Error", "An entry of the log is not durable yet, so no barrier succeeds."],
  Takeover: ["Error", "A standby would not take over."],
  Election: ["Error", "The Kubernetes Lease can't be read, taken or renewed."],
  Successor: ["Error", "Two standbys have one name, or a standby can't check its tail."],
  Resync: ["Error", "The member has failed repeatedly in the same way, and pauses."],
  Proxy: ["Error", "Clients can't reach the master through the proxy of `OnReply`."],
  Bucket: ["Error", "Requests to the bucket fail again and again."],
  Objects: ["Error", "An object that a restore needs is damaged or archived."],
  Certificate: ["Error", "The certificate for other machines can't be used."],
  Shipping: ["Error", "The master's writes don't become durable."],
  Checkpoint: ["Error", "Checkpoints fail, while the log may still take the master's writes."],
  Labels: ["Error", "The labels by which the Services select pods can't be set."],
  Files: ["Warning", "Credentials, keys or settings can't be read again, so a restart would fail."],
  Retention: ["Warning", "A snapshot can't be stored or old history deleted, so the log grows."],
  Verification: ["Warning", "A check of the disk, the bucket or the master's files fails."],
  Pod: ["Warning", "The sidecar can't watch or replace its pod."],
} as const satisfies Record<string, readonly [Severity, meaning: string]>;

export type ProblemSource = keyof typeof problemSources;

/** Something that is wrong now. Programs decide by `source` and `code`, never by `message`. */
export interface Problem {
  readonly source: ProblemSource;
  readonly severity: Severity;
  /** From docs/reference/errors.md. */
  readonly code: string;
  /** What is wrong, and what to do. */
  readonly message: string;
  /** Since when this part has had a problem without a break, ISO 8601. */
  readonly since: string;
}

/** Finds the first problem that comes from one of these sources. */
export function problemOf(
  problems: readonly Problem[] | undefined,
  ...sources: readonly ProblemSource[]
): Problem | undefined {
  return problems?.find(({ source }) => sources.includes(source));
}

/** Picks the error to show for a member: the first one in its list, which explains most. */
export function firstError(problems: readonly Problem[] | undefined): Problem | undefined {
  return problems?.find(({ severity }) => severity === "Error");
}

/**
 * Lists a member's warnings, without those that may only be effects of an error. Retention and
 * verification need the disk and the bucket, so their warnings are left out during an error.
 */
export function ownWarnings(problems: readonly Problem[] = []): readonly Problem[] {
  const effects: readonly ProblemSource[] =
    firstError(problems) === undefined ? [] : ["Retention", "Verification"];
  return problems.filter(
    ({ source, severity }) => severity === "Warning" && !effects.includes(source),
  );
}

/** Finds the problem that shows that the member's requests to the bucket fail now. */
export function bucketFailure(problems: readonly Problem[] | undefined): Problem | undefined {
  return problemOf(problems, "Log", "Bucket");
}

/**
 * Whether a problem is caused by the bucket: by the store, the way to it, or the credentials. A
 * full disk, for example, is not.
 */
export function isOfBucket({ source, severity, code }: Problem): boolean {
  if (source === "Log" || source === "Bucket") return true;
  return severity === "Error" && code.startsWith("Bucket");
}

/** The first error that would remain if the bucket worked again. */
export function errorApartFromBucket(
  problems: readonly Problem[] | undefined,
): Problem | undefined {
  return firstError(problems?.filter((each) => !isOfBucket(each)));
}

/** The sidecar's exit code if it can't use the bucket at its start. */
export const BUCKET_EXIT_CODE = 4;
