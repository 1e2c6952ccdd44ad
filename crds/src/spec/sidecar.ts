import * as z from "zod";
import { DEFAULTS } from "../../../api/src/settings.ts";
import { opaque, rules, secretRef, section } from "../field-types.ts";

const variable = z
  .object({
    name: z.string().min(1).max(253).meta({ description: "name is the name of the variable." }),
    value: z
      .string()
      .max(4096)
      .optional()
      .meta({ description: "value is the value of the variable." }),
    valueFrom: opaque(
      "valueFrom is the source of the variable's value, as in a Container.",
    ).optional(),
  })
  .meta({ description: "An EnvVar." });

/** The schema of `spec.sidecar`. */
export const sidecar = section("sidecar configures the container that replicates the databases.", {
  image: z.string().min(1).max(512).optional().meta({
    description: "image is the sidecar's image. If unset, the operator's default is used.",
  }),
  imagePullPolicy: z.enum(["Always", "IfNotPresent", "Never"]).optional().meta({
    description: "imagePullPolicy is the pull policy of the sidecar's image, as in a Container.",
  }),
  resources: opaque(
    "resources are the sidecar's resource requirements, as in a Container. If unset, the sidecar requests 100m of CPU and 192Mi of memory, and its memory is limited to 1Gi.",
  ).optional(),
  watchdogResources: opaque(
    "watchdogResources are the watchdog's resource requirements, as in a Container. The watchdog uses about 70 MB of memory, most of it shared with the sidecar. If unset, its memory is limited to 128Mi.",
  ).optional(),
  env: z
    .array(variable)
    .max(64)
    .optional()
    .meta({
      description:
        "env lists additional environment variables of the sidecar, such as `HTTPS_PROXY` and `NO_PROXY` to reach the bucket through a proxy.",
      "x-kubernetes-list-type": "map",
      "x-kubernetes-list-map-keys": ["name"],
      ...rules({
        rule: "!self.exists(v, v.name.startsWith('METAMASTER_'))",
        message:
          "must not contain names that begin with METAMASTER_, which would override the spec; set the field of the spec instead",
      }),
    }),
  tls: z.object({ secretRef }).optional().meta({
    description:
      "tls refers to a Secret with the keys `tls.crt`, `tls.key` and `ca.crt`, as cert-manager writes it. The sidecar then serves status and metrics over HTTPS, and only to clients with a certificate from a CA in `ca.crt`. The operator needs such a certificate too, so set tls.secretName in its Helm chart. If unset, every pod can read status and metrics over HTTP.",
  }),
});

/** The schema of `spec.logging`. */
export const logging = z
  .object({
    level: z.enum(["Debug", "Info", "Warn", "Error"]).default(DEFAULTS.logging.level).meta({
      description: "level is the lowest level that the sidecar logs.",
    }),
  })
  .prefault({})
  .meta({ description: "logging configures the sidecar's log lines." });
