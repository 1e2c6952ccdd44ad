import * as z from "zod";
import { opaque, rules, secretRef, section } from "../field-types.ts";

const variable = z
  .object({
    name: z.string().min(1).max(253).meta({ description: "name is the name of the variable." }),
    value: z.string().max(4096).optional().meta({ description: "value is its value." }),
    valueFrom: opaque("valueFrom is the source of its value, as in a Container.").optional(),
  })
  .meta({ description: "An EnvVar." });

export const sidecar = section("sidecar configures the container that replicates the databases.", {
  image: z.string().min(1).max(512).optional().meta({
    description: "image is the sidecar's image. If unset, the operator's default is used.",
  }),
  imagePullPolicy: z.enum(["Always", "IfNotPresent", "Never"]).optional().meta({
    description: "imagePullPolicy is the pull policy of the sidecar's image, as in a Container.",
  }),
  resources: opaque(
    "resources are the sidecar's resource requirements, as in a Container. If unset, it requests 100m and 192Mi, and its memory is limited to 1Gi.",
  ).optional(),
  watchdogResources: opaque(
    "watchdogResources are the watchdog's resource requirements, as in a Container. It uses about 70 MB, most of it shared with the sidecar. If unset, its memory is limited to 128Mi.",
  ).optional(),
  env: z
    .array(variable)
    .max(64)
    .optional()
    .meta({
      description:
        "env lists more environment variables of the sidecar, such as `HTTPS_PROXY` and `NO_PROXY` for the way to the bucket.",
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
      "tls refers to a Secret with the keys `tls.crt`, `tls.key` and `ca.crt`, as cert-manager writes it. The sidecar then serves status and metrics over HTTPS, and only to clients with a certificate from a CA in `ca.crt`. The operator needs one: set tls.secretName in its chart. If unset, every pod can read status and metrics over HTTP.",
  }),
});

export const logging = z
  .object({
    level: z.enum(["Debug", "Info", "Warn", "Error"]).default("Info").meta({
      description: "level is the lowest level that the sidecar logs.",
    }),
  })
  .prefault({})
  .meta({ description: "logging configures the sidecar's log lines." });
