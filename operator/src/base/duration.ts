import { parseDuration } from "../../../api/src/duration.ts";

/** The seconds of a duration in the spec, such as `500ms` or `30s`. */
export function secondsOf(duration: string): number {
  return (parseDuration(duration) ?? 0) / 1000;
}

/** A time as Kubernetes writes it, in whole seconds. */
export function timeAt(wallMs: number): string {
  return new Date(wallMs).toISOString().replace(/\.\d+Z$/, "Z");
}
