import * as z from "zod";
import { GROUP } from "../../../api/src/group.ts";
import {
  DATA_VOLUME,
  HTTP_PORT,
  PEER_PORT,
  SIDECAR_CONTAINER,
  SIDECAR_PORT_LAST,
  WATCHDOG_CONTAINER,
} from "../constants.ts";
import { label, rules, strings } from "../field-types.ts";

const PRESERVE = { "x-kubernetes-preserve-unknown-fields": true };
const LIST_BY_NAME = {
  "x-kubernetes-list-type": "map",
  "x-kubernetes-list-map-keys": ["name"],
};
const RESERVED_CONTAINERS = `['${SIDECAR_CONTAINER}', '${WATCHDOG_CONTAINER}']`;

// The rules with these two messages are attached to their fields, not to the pod's spec. If a
// resource had a forbidden value before the rule existed, the API server then still accepts updates
// that leave the value unchanged.
const HOST_NETWORK_MESSAGE = `must not be true, because the sidecar's port ${HTTP_PORT} and its local API would be open on the node; remove it, and reach the master through its Service or a hostPort`;
const PORT_MESSAGE = `must not contain a containerPort from ${PEER_PORT} to ${SIDECAR_PORT_LAST}, which the sidecar uses; choose another port`;

const ports = z
  .array(
    z
      .looseObject({
        containerPort: z.int().optional().meta({
          description: "containerPort is the number of the port.",
          format: "int32",
        }),
        protocol: z.string().max(8).optional().meta({
          description: "protocol is TCP, UDP or SCTP. Defaults to TCP.",
        }),
      })
      .meta({ description: "A ContainerPort.", ...PRESERVE }),
  )
  .max(512)
  .optional()
  .meta({
    description:
      "ports lists the container's ports. The ports of the master's container are also those of the cluster's Services.",
    ...rules({
      rule: `!self.exists(p, has(p.containerPort) && p.containerPort >= ${PEER_PORT} && p.containerPort <= ${SIDECAR_PORT_LAST} && (!has(p.protocol) || p.protocol == 'TCP'))`,
      message: PORT_MESSAGE,
    }),
  });

const container = z
  .looseObject({ name: label("name is the name of the container."), ports })
  .meta({ description: "A Container.", ...PRESERVE });

const volume = z
  .looseObject({ name: label("name is the name of the volume.") })
  .meta({ description: "A Volume.", ...PRESERVE });

const noReservedKeys = rules({
  rule: `self.all(key, !key.startsWith('${GROUP}/'))`,
  message: `must not contain keys that begin with ${GROUP}/, which are reserved for the operator; remove them`,
});

const podSpec = z
  .looseObject({
    containers: z
      .array(container)
      .min(1)
      .max(32)
      .meta({
        description:
          "containers lists the pod's containers. One of them is the master; see masterContainer.",
        ...LIST_BY_NAME,
      }),
    initContainers: z
      .array(container)
      .max(32)
      .optional()
      .meta({
        description:
          "initContainers lists the pod's init containers. They start after the sidecar. With `gate: HoldStart` they run on the primary only, otherwise on every member.",
        ...LIST_BY_NAME,
      }),
    volumes: z
      .array(volume)
      .max(64)
      .optional()
      .meta({
        description: `volumes lists the pod's volumes. The operator adds \`${DATA_VOLUME}\`, the member's data volume.`,
        ...LIST_BY_NAME,
      }),
    hostNetwork: z
      .boolean()
      .optional()
      .meta({
        description: "hostNetwork must not be true.",
        ...rules({ rule: "!self", message: HOST_NETWORK_MESSAGE }),
      }),
    hostPID: z.boolean().optional().meta({ description: "hostPID must not be true." }),
    shareProcessNamespace: z.boolean().optional().meta({
      description:
        "shareProcessNamespace must not be false, because the sidecar needs the shared namespace to stop the master's processes.",
    }),
    restartPolicy: z.string().max(32).optional().meta({
      description: "restartPolicy must be Always or unset.",
    }),
    serviceAccountName: z.string().max(253).optional().meta({
      description: "serviceAccountName must not be set; see serviceAccount.",
    }),
    automountServiceAccountToken: z.boolean().optional().meta({
      description:
        "automountServiceAccountToken gives your containers the ServiceAccount's token if true. Otherwise only the sidecar has it.",
    }),
    terminationGracePeriodSeconds: z.int().optional().meta({
      description:
        "terminationGracePeriodSeconds must not be set. The operator computes it from stop.grace and stop.shipTimeout.",
      format: "int64",
    }),
  })
  .meta({
    description: "spec is a PodSpec.",
    ...PRESERVE,
    ...rules(
      {
        rule: `!has(self.initContainers) || !self.initContainers.exists(c, c.name in ${RESERVED_CONTAINERS})`,
        message: `initContainers must not be named ${SIDECAR_CONTAINER} or ${WATCHDOG_CONTAINER}, which the operator adds; choose another name`,
      },
      {
        rule: `!has(self.volumes) || !self.volumes.exists(v, v.name == '${DATA_VOLUME}' || v.name.startsWith('${SIDECAR_CONTAINER}-'))`,
        message: `volumes must not be named ${DATA_VOLUME} or ${SIDECAR_CONTAINER}-..., which the operator adds; choose another name (to mount the member's data, name ${DATA_VOLUME} in volumeMounts only)`,
      },
      {
        rule: "(!has(self.hostPID) || !self.hostPID) && (!has(self.shareProcessNamespace) || self.shareProcessNamespace)",
        message:
          "hostPID must not be true and shareProcessNamespace must not be false, because the sidecar stops the master through the pod's shared process namespace; remove both",
      },
      {
        rule: "!has(self.restartPolicy) || self.restartPolicy == 'Always'",
        message: "restartPolicy must be Always; remove it",
      },
      {
        rule: "!has(self.serviceAccountName)",
        message:
          "serviceAccountName must not be set, because the operator must grant the ServiceAccount the rights of a member; set serviceAccount.name instead",
      },
      {
        rule: "!has(self.terminationGracePeriodSeconds)",
        message:
          "terminationGracePeriodSeconds must not be set, because it is the sum of stop.grace and stop.shipTimeout; set those instead",
      },
    ),
  });

/** The schema of `spec.template`. Pod fields that it doesn't list pass through unchecked. */
export const template = z
  .object({
    metadata: z
      .object({
        labels: strings("labels are added to the pods.", noReservedKeys).optional(),
        annotations: strings("annotations are added to the pods.", noReservedKeys).optional(),
      })
      .optional()
      .meta({ description: "metadata holds the labels and annotations of the pods." }),
    spec: podSpec,
  })
  .meta({
    description:
      "template describes the pods, including the master's container. The operator adds the sidecar, its watchdog and the data volume.",
  });
