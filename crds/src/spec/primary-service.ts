import * as z from "zod";
import { opaque, section, strings } from "../field-types.ts";

/** Returns the metadata that describes a field by referring to the same field of a Service. */
const asInService = (name: string) => ({
  description: `${name} has the same meaning as in a Service.`,
});
/** Returns the schema of an optional string that is passed on to the Service. */
const word = (name: string) => z.string().max(317).optional().meta(asInService(name));
/** Returns the schema of an optional list of strings that is passed on to the Service. */
const words = (name: string) =>
  z.array(z.string().max(64)).max(256).optional().meta(asInService(name));

// The operator creates the Service with its own permissions, so it passes on only these fields.
// With externalIPs or loadBalancerIP, a Service could capture the traffic for any address.
const spec: z.ZodType<Record<string, unknown>> = section(
  "spec is added to the Service's spec. Other fields of a Service, such as externalIPs, are not supported. To choose the address of a load balancer, use its annotations.",
  {
    type: z.enum(["ClusterIP", "NodePort", "LoadBalancer"]).optional().meta(asInService("type")),
    ports: z.array(opaque("A ServicePort.")).max(512).optional().meta({
      description:
        "ports lists the Service's ports. If unset, the ports of the master's container are used. With `durability: OnReply` these ports are also routed through the sidecar.",
    }),
    clusterIP: word("clusterIP"),
    ipFamilies: words("ipFamilies"),
    ipFamilyPolicy: word("ipFamilyPolicy"),
    loadBalancerClass: word("loadBalancerClass"),
    loadBalancerSourceRanges: words("loadBalancerSourceRanges"),
    allocateLoadBalancerNodePorts: z
      .boolean()
      .optional()
      .meta(asInService("allocateLoadBalancerNodePorts")),
    externalTrafficPolicy: word("externalTrafficPolicy"),
  },
);

/** The schema of `spec.primaryService`. */
export const primaryService = section(
  "primaryService configures the Service `<name>-primary`, for example to expose the primary through a load balancer.",
  {
    labels: strings("labels are added to the Service.").default({}),
    annotations: strings("annotations are added to the Service.").default({}),
    aliases: z
      .array(
        z
          .string()
          .max(127)
          .regex(/^([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\.)?[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$/)
          .meta({ description: "A DNS name, as `SERVICE` or `HOSTNAME.SERVICE`." }),
      )
      .max(128)
      .default([])
      .meta({
        description:
          "aliases lists DNS names in this namespace that should resolve to the address of `<name>-primary`, such as `meta-0.peers`. Their Service (here `peers`) must be headless and have no selector. The operator gives it an EndpointSlice. `kubectl metamaster adopt` uses this field to keep the DNS names of a StatefulSet's pods.",
        "x-kubernetes-list-type": "set",
      }),
    spec,
  },
);
