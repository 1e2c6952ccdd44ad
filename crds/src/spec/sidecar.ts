import * as z from "zod";
import { opaque, secretRef, section, strings } from "../field-types.ts";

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
  logLevel: z.enum(["Debug", "Info", "Warn", "Error"]).default("Info").meta({
    description: "logLevel is the lowest level that the sidecar logs.",
  }),
  tls: z.object({ secretRef }).optional().meta({
    description:
      "tls refers to a Secret with the keys `tls.crt`, `tls.key` and `ca.crt`, as cert-manager writes it. The sidecar then serves status and metrics over HTTPS, and only to clients with a certificate from a CA in `ca.crt`. The operator needs one: set tls.secretName in its chart. If unset, every pod can read status and metrics over HTTP.",
  }),
});

export const serviceAccount = section("serviceAccount configures the pods' ServiceAccount.", {
  annotations: strings(
    "annotations are added to the ServiceAccount, for example to grant access to the bucket by workload identity.",
  ).default({}),
});
