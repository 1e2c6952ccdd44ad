import * as z from "zod";
import { rules, section, strings } from "../field-types.ts";

/**
 * Returns the schema of a `serviceAccount` section, which has either the name of an existing
 * account or annotations for a new one. `about` holds the descriptions of the section and of its
 * field `name`.
 */
function accountSection(about: { readonly section: string; readonly name: string }) {
  return section(
    about.section,
    {
      name: z
        .string()
        .max(253)
        .regex(/^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$/)
        .optional()
        .meta({ description: about.name }),
      annotations: strings(
        "annotations are added to the ServiceAccount that the operator creates, for example to grant access to the bucket by workload identity.",
      ).default({}),
    },
    rules({
      rule: "!has(self.name) || size(self.annotations) == 0",
      message:
        "annotations can't be combined with name, because the operator doesn't change an existing ServiceAccount; annotate it yourself",
    }),
  );
}

/** The schema of `spec.serviceAccount`. */
export const serviceAccount = accountSection({
  section: "serviceAccount configures the pods' ServiceAccount.",
  name: "name is an existing ServiceAccount in the same namespace. The operator grants it the rights of a member, so no other pods should use it. If unset, the operator creates one with the cluster's name.",
});

/** The schema of `spec.backup.drill.serviceAccount`. */
export const drillAccount = accountSection({
  section:
    "serviceAccount configures the ServiceAccount of the drill's pod. With workload identity it needs only to read the backups.",
  name: "name is an existing ServiceAccount in the same namespace, but not that of the members. If unset, the operator creates `<name>-drill`.",
});

/** The schema of `spec.backup.serviceAccount`. */
export const backupAccount = accountSection({
  section:
    "serviceAccount configures the ServiceAccount of the backup's pod. With workload identity it needs to read spec.bucket and to write the backups.",
  name: "name is an existing ServiceAccount in the same namespace. If unset, the operator creates `<name>-backup`.",
});
