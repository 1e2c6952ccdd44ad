import * as z from "zod";
import { GROUP } from "../../../api/src/group.ts";
import { rules, section, strings } from "../field-types.ts";

const NAME = "[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?";
const DOMAIN = "[a-z0-9]([-a-z0-9]*[a-z0-9])?([.][a-z0-9]([-a-z0-9]*[a-z0-9])?)*";

// The keys are checked strictly, because they reach every object at once. A key that the API server
// rejects would keep pods from being created, and a key that Kubernetes acts on could leave a
// Service without endpoints.
const keys = rules(
  {
    rule: `self.all(key, size(key) <= 253 && key.matches('^(${DOMAIN}/)?${NAME}$'))`,
    message: "must have keys such as team or example.com/team; correct the key",
  },
  {
    rule: `self.all(key, key.startsWith('app.kubernetes.io/') || !key.matches('^(([^/]*[.])?(kubernetes.io|k8s.io|${GROUP})/|controller-revision-hash$)'))`,
    message: `must not have keys of kubernetes.io, k8s.io or ${GROUP}, except app.kubernetes.io; set them for one kind of object, in template, primaryService or volumeClaimTemplate`,
  },
);

/** The schema of `spec.inheritedMetadata`. */
export const inheritedMetadata = section(
  "inheritedMetadata holds labels and annotations for all objects that the operator manages, including running pods. The operator's own keys and those of template, primaryService, serviceAccount and volumeClaimTemplate take precedence.",
  {
    labels: z
      .record(
        z.string(),
        z
          .string()
          .max(63)
          .regex(new RegExp(`^(${NAME})?$`)),
      )
      .meta({ description: "labels are added to each object.", maxProperties: 64, ...keys })
      .default({}),
    annotations: strings("annotations are added to each object.", keys).default({}),
  },
);
