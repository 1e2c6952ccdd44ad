import { SETTINGS_ANNOTATION } from "../../../../api/src/labels.ts";
import { findCondition, type MetaMasterCluster } from "../../../../crds/src/index.ts";
import type { Member } from "../../members/member.ts";
import { sidecarSettings } from "../../objects/sidecar-config.ts";

/**
 * Returns a message about the first member that has not yet confirmed the spec's reloadable
 * settings, or undefined if all have. A member that doesn't answer counts only if its pod's
 * annotation has other settings, or the status already shows `Reloading`. Pods without that
 * annotation are skipped.
 */
export function pendingReload(
  { spec, status }: MetaMasterCluster,
  members: readonly Member[],
): string | undefined {
  const wanted = sidecarSettings(spec);
  const wasPending = findCondition(status, "Progressing")?.reason === "Reloading";
  for (const { name, pod, report } of members) {
    const given = pod.metadata?.annotations?.[SETTINGS_ANNOTATION];
    if (given === undefined) continue;
    if (report === undefined) {
      if (wasPending || given !== JSON.stringify(wanted)) {
        return `Waiting for ${name} to report its settings. It doesn't answer.`;
      }
      continue;
    }

    // A sidecar of 0.1.0 doesn't know this setting, and keeps running after an operator's upgrade.
    const used: Record<string, unknown> = { restoreInPlace: "Allow", ...report.settings };
    const missing = Object.entries(wanted)
      .filter(([key, value]) => used[key] !== value)
      .map(([key, value]) => `${key}=${value}`);
    if (missing.length === 0) continue;

    const isOld =
      spec.restoreInPlace === "Forbid" && report.settings?.["restoreInPlace"] === undefined;
    const remedy = isOld ? " A sidecar of 0.1.0 needs `kubectl metamaster restart` for that." : "";
    return `Waiting until ${name} uses ${missing.join(", ")}.${remedy}`;
  }
  return undefined;
}
