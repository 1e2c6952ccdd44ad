import * as z from "zod";
import { DEFAULTS } from "../../../api/src/settings.ts";
import { duration, label, rules, section, size } from "../field-types.ts";

/** The schema of `spec.failover`. */
export const failover = section(
  "failover configures the election of the primary.",
  {
    detection: duration(
      "detection is how long the successor, a standby that is connected to the primary, waits without a ping before it takes over. If the primary's sidecar stalls for two thirds of this time, its master is paused. With 0s there is no successor, and a failover after the loss of a node waits for leaseDuration.",
      "0s",
      "1m",
    ).default(DEFAULTS.failover.detection),
    leaseDuration: duration(
      "leaseDuration is how long a standby waits without a renewal by the primary before it takes over. A primary that reaches neither the API server nor the bucket pauses its master after two thirds of this time.",
      "1s",
      "10m",
    ).default(DEFAULTS.failover.leaseDuration),
    restartGrace: duration(
      "restartGrace is how long the sidecar keeps restarting a failed master in place. If the master still fails after this time, another member takes over. A hot standby takes over without this wait.",
      "0s",
      "24h",
    ).default(DEFAULTS.failover.restartGrace),
  },
  rules(
    {
      rule: "self.leaseDuration.matches('^([0-9]+[smh]|[0-9]+000ms)$')",
      message: "leaseDuration must be whole seconds",
    },
    {
      rule: "duration(self.detection) == duration('0s') || duration(self.detection) >= duration('300ms')",
      message: "detection must be 0s or at least 300ms",
    },
  ),
);

/** The schema of `spec.barrier`. */
export const barrier = section("barrier configures when a write counts as durable.", {
  waitFor: z.enum(["Bucket", "Standby"]).default(DEFAULTS.barrier.waitFor).meta({
    description:
      "waitFor determines what barriers, `OnSync` and `OnReply` wait for. With `Bucket` a write is durable once it is in the bucket. With `Standby` it is durable once the primary and its successor have synced it to their volumes, which is faster. The successor then also gets the writes of `Async` within about 20 ms. If both members are then lost, the cluster waits until one returns or you accept the loss of the last writes. While there is no successor on another node, `Standby` waits for the bucket too.",
  }),
  maxBacklog: size(
    "maxBacklog limits the acknowledged writes that only the primary and its successor have, while the bucket is unavailable. Each of their volumes needs about twice as much free space. At the limit, writes wait for the bucket.",
    "8MiB",
  ).default(DEFAULTS.barrier.maxBacklog),
  maxBacklogAge: duration(
    "maxBacklogAge limits the age of the writes that only the primary and its successor have, and so what the loss of both volumes can cost. At the limit, writes wait for the bucket. By default there is no limit.",
    "5s",
    "24h",
  ).optional(),
});

/** The schema of `spec.health`. */
export const health = z
  .object({
    exec: z.array(z.string().max(1024)).min(1).max(32).optional().meta({
      description:
        "exec is a command that the sidecar runs. Exit code 0 means that the master is healthy.",
    }),
    http: z
      .string()
      .max(512)
      .regex(/^https?:\/\/[!-~]+$/)
      .optional()
      .meta({
        description:
          "http is a URL that the sidecar requests. A 2xx response means that the master is healthy.",
      }),
    tcp: z
      .string()
      .max(253)
      .regex(/^[!-~]+:[0-9]{1,5}$/)
      .optional()
      .meta({
        description:
          "tcp is an address (host:port) that the sidecar connects to. The sidecar closes its sending side, and the master must send a byte or close the connection.",
      }),
    interval: duration("interval is the time between two checks.", "100ms", "10m").default(
      DEFAULTS.health.interval,
    ),
    timeout: duration(
      "timeout is the time after which a check fails, not counting the master's waits for barriers.",
      "100ms",
      "10m",
    ).default(DEFAULTS.health.timeout),
    failureThreshold: z.int().min(1).max(100).default(DEFAULTS.health.failureThreshold).meta({
      description:
        "failureThreshold is the number of consecutive failures after which the master is unhealthy.",
    }),
    startupTimeout: duration(
      "startupTimeout is how long a starting master may go without passing a check or making progress. Any use of CPU or disk counts as progress. A restart that makes no progress at all can fail earlier, after failover.restartGrace.",
      "1s",
      "24h",
    ).default(DEFAULTS.health.startupTimeout),
  })
  .optional()
  .meta({
    description:
      "health configures the master's health check. Without exec, http and tcp, a master with `durability: OnReply` gets a TCP check of its first port, and any other master is healthy while it runs.",
    ...rules({
      rule: "(has(self.exec) ? 1 : 0) + (has(self.http) ? 1 : 0) + (has(self.tcp) ? 1 : 0) <= 1",
      message: "must have at most one of exec, http and tcp",
    }),
  });

/** The schema of `spec.stop`. */
export const stop = section("stop configures a graceful stop of a member.", {
  grace: duration(
    "grace is the time that the master has to exit after SIGTERM before it is killed.",
    "0s",
    "24h",
  ).default(DEFAULTS.stop.grace),
  shipTimeout: duration(
    "shipTimeout is how long the sidecar's final uploads, after the master has exited, may stall before it gives up.",
    "0s",
    "24h",
  ).default(DEFAULTS.stop.shipTimeout),
});

/** The schema of `spec.switchover`. */
export const switchover = z
  .object({
    target: label("target is the name of the pod that becomes the primary."),
    maxLag: duration(
      "maxLag is how far the target may be behind the primary. The operator delays the switchover until the target is within this limit.",
      "0s",
      "24h",
    ).default("10s"),
    requestedAt: z.string().max(64).optional().meta({
      description:
        "requestedAt is any text, such as a time. Change it to request a switchover to the same target again.",
    }),
  })
  .optional()
  .meta({
    description:
      "switchover requests a planned change of the primary. The operator performs the switchover once, and records the result in status.switchover. It does not repeat the switchover after a later failover.",
  });
