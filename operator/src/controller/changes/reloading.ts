import { SETTINGS_ANNOTATION } from "../../../../api/src/labels.ts";
import { RELOADED_SETTINGS } from "../../../../api/src/settings.ts";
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

    const missing = RELOADED_SETTINGS.filter((key) => report.settings?.[key] !== wanted[key]).map(
      (key) => (key in wanted ? `${key}=${wanted[key]}` : `the default of ${key}`),
    );
    if (missing.length > 0) return `Waiting until ${name} uses ${missing.join(", ")}.`;
  }
  return undefined;
}
