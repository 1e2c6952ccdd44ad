import { parseDuration } from "../../../api/src/duration.ts";

/**
 * Converts a duration in the spec, such as `500ms` or `30s`, to seconds. Returns 0 if it is
 * invalid.
 */
export function secondsOf(duration: string): number {
  return (parseDuration(duration) ?? 0) / 1000;
}

/** Formats Unix milliseconds as Kubernetes writes a time: ISO 8601 in UTC, in whole seconds. */
export function kubernetesTime(wallMs: number): string {
  return new Date(wallMs).toISOString().replace(/\.\d+Z$/, "Z");
}
