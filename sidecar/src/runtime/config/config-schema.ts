import * as z from "zod";
import { DEFAULTS } from "../../../../api/src/settings.ts";
import { CLOUD_STORES, cloudSchemeOf } from "../../../../api/src/stores.ts";
import { leaseMsMax } from "../../member/election/lease-times.ts";
import { parseAddress, parseListenAddress, type Address } from "./address.ts";
import { isBackupSelector } from "../../bucket/backup-name.ts";
import {
  advanced,
  boolean,
  choice,
  duration,
  integer,
  operatorOnly,
  parsed,
  size,
  text,
} from "./setting-types.ts";
import { parseTime } from "./units.ts";
import { isUnproxiedItem } from "./unproxied.ts";

const SECOND = 1000;
const MINUTE = 60 * SECOND;
const DAY = 24 * 60 * MINUTE;
const MIB = 1024 ** 2;
const UNPROXIED_FORMS = "tcp:PORT, tcp:random, udp:PORT or unix:PATH";

/** Declares a setting that holds the name of a cluster or a member. */
const name = (description: string) =>
  text(description, "letters, digits, '.', '_' or '-', up to 63 characters", (value) =>
    /^[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?$/.test(value),
  );

/**
 * Returns whether `value` can be the name of a node or a zone: 1 to 253 printable ASCII characters
 * without spaces.
 */
const isLabel = (value: string): boolean => /^[\x21-\x7e]{1,253}$/.test(value);

/** Declares a setting that holds a path. */
const path = (description: string) =>
  text(
    description,
    "a path",
    (value) => value.length > 0 && value.length <= 1024 && !value.includes("\0"),
  );

/** Declares a setting that holds an HTTP or HTTPS URL. */
const webUrl = (description: string) =>
  text(
    description,
    "an http:// or https:// URL",
    (value) => URL.canParse(value) && /^https?:$/.test(new URL(value).protocol),
  );

/** Returns whether `value` is a URL with the scheme of a cloud store or of a folder. */
function hasKnownScheme(value: string): boolean {
  const protocol = URL.parse(value)?.protocol ?? "";
  return protocol === "file:" || cloudSchemeOf(protocol) !== undefined;
}

/**
 * Declares a setting that holds a bucket's URL. It checks only the scheme, and leaves the rest to
 * `bucketUrlFault`, which can explain the mistake.
 */
const bucketUrl = (description: string) =>
  text(
    description,
    `${Object.values(CLOUD_STORES).join(", ")} or file:///absolute/path`,
    hasKnownScheme,
  );

const bucket = z.strictObject({
  url: bucketUrl("Bucket and prefix of the cluster. No other cluster may use the same prefix."),
  region: text(
    "Region of an S3 bucket. Defaults to the region that the AWS SDK is configured with.",
    "a region's name",
    (value) => /^[a-z0-9-]{1,40}$/.test(value),
  ).optional(),
  endpoint: webUrl(
    "Endpoint of a store that is compatible with S3, GCS or Azure, such as MinIO, Ceph or Azurite.",
  ).optional(),
  forcePathStyle: advanced(
    boolean(
      "Puts the name of the S3 bucket or Azure account into the URL's path instead of its host name. Defaults to true if `endpoint` is set, except for Alibaba OSS.",
    ).optional(),
  ),
  credentialsDirectory: advanced(
    path(
      "Directory with the bucket's credentials as files. See the [file names](../guides/bucket.md#credentials).",
    ).optional(),
  ),
  caFile: advanced(path("PEM file with the CA certificate of the store.").optional()),
  encryptionKeysDirectory: path(
    "Directory with the keys that encrypt all objects in the bucket. [Encryption](../guides/bucket.md#encryption) can only be turned on for a new cluster.",
  ).optional(),
  originalUrl: advanced(
    bucketUrl(
      "URL at which an encrypted cluster was created. Set it if you have [moved its objects](../guides/bucket.md#moving-an-encrypted-bucket).",
    ).optional(),
  ),
});

/**
 * Declares the settings of `bucket`, except its URL, for another store. `of` is what their
 * descriptions call that store.
 */
function storeSettings(of: string) {
  const like = <T extends z.ZodType>(key: string, setting: z.ZodOptional<T>): z.ZodOptional<T> =>
    setting.meta({ description: `Like \`bucket.${key}\`, for ${of}.`, advanced: true });
  const { shape } = bucket;
  return {
    region: like("region", shape.region),
    endpoint: like("endpoint", shape.endpoint),
    forcePathStyle: like("forcePathStyle", shape.forcePathStyle),
    credentialsDirectory: like("credentialsDirectory", shape.credentialsDirectory),
    caFile: like("caFile", shape.caFile),
    encryptionKeysDirectory: like("encryptionKeysDirectory", shape.encryptionKeysDirectory),
    originalUrl: like("originalUrl", shape.originalUrl),
  };
}

const from = z
  .strictObject({
    url: advanced(
      bucketUrl(
        "Bucket and prefix of the cluster or backups that `metamaster bootstrap` copies. Defaults to `backup.bucket`. If this URL has the same scheme as `bucket.url`, the source inherits the region, credentials and other settings of `bucket`. But if you set even one of these under `bootstrap.from`, it inherits none.",
      ).optional(),
    ),
    member: operatorOnly(
      name("Pod that initializes the cluster and restores the copy.").optional(),
    ),
    slot: advanced(
      integer("Copies the state at this slot of the source's log. Defaults to the newest slot.", {
        min: 0,
      }).optional(),
    ),
    time: advanced(
      parsed(
        "Copies the state at this time. If the source holds backups, the last backup before this time is copied.",
        "a time with its zone, like 2026-05-04T12:00:00Z",
        parseTime,
      ).optional(),
    ),
    backup: advanced(
      text(
        "Backup to copy, if the source holds backups. Defaults to the newest. Set at most one of `slot`, `time` and `backup`.",
        "a backup's name, its ID or latest",
        isBackupSelector,
      ).optional(),
    ),
    allowStale: advanced(
      boolean(
        "Copies what the source's bucket has, without waiting for its last acknowledged writes. Set it if none of the source's members is left.",
      ).optional(),
    ),
    ...storeSettings("the source"),
  })
  .optional();

/**
 * Declares a setting for the number of days, weeks or months (`what`) that each keep a backup.
 * `count` is the default.
 */
const periods = (what: string, count: number) =>
  advanced(
    integer(`Number of ${what} whose last backup is kept.`, { min: 0, max: 1000 }).prefault(count),
  );

const backup = z
  .strictObject({
    bucket: z.strictObject({
      url: bucketUrl(
        "Bucket and prefix in which `metamaster backup` stores backups. This store inherits no settings from `bucket`.",
      ),
      ...storeSettings("the backups"),
    }),
    keep: z
      .strictObject({
        daily: periods("days", DEFAULTS.backup.keep.daily),
        weekly: periods("weeks", DEFAULTS.backup.keep.weekly),
        monthly: periods("months", DEFAULTS.backup.keep.monthly),
      })
      .prefault({}),
  })
  .optional();

const election = z.strictObject({
  type: advanced(
    choice(
      "How the primary is elected: through the bucket (`Log`) or through a Kubernetes Lease (`Lease`). It must be the same on all members.",
      ["Log", "Lease"],
    ).prefault("Log"),
  ),
  podUid: operatorOnly(
    text(
      "UID of this pod, from the downward API (`metadata.uid`). Required with `election.type: Lease`.",
      "a UID",
      (value) => /^[A-Za-z0-9-]{1,64}$/.test(value),
    ).optional(),
  ),
  serviceAccount: operatorOnly(
    path(
      "Directory with the pod's `token`, `ca.crt` and `namespace`, for `election.type: Lease`.",
    ).prefault("/var/run/secrets/kubernetes.io/serviceaccount"),
  ),
});

const health = z.strictObject({
  exec: z.array(z.string().min(1)).min(1).optional().meta({
    description:
      "Command that exits with 0 if the master is healthy. Set at most one of `exec`, `http` and `tcp`.",
    expected: 'a list, like ["./check", "--fast"]',
  }),
  http: webUrl("URL that returns a status from 200 to 399 if the master is healthy.").optional(),
  tcp: parsed<Address>(
    "Address of a TCP health check. The check connects and sends no data. A healthy master answers or closes the connection. If no check is set, `proxy[0].master` gets a milder one, for which it is enough that the master accepts the connection.",
    "host:port",
    (value) => parseAddress(value, 1),
  ).optional(),
  interval: advanced(
    duration("Time between health checks.", { min: 100, max: 10 * MINUTE }).prefault(
      DEFAULTS.health.interval,
    ),
  ),
  timeout: advanced(
    duration(
      "Time limit of one health check. Time that the master spends waiting for barriers doesn't count.",
      {
        min: 100,
        max: 10 * MINUTE,
      },
    ).prefault(DEFAULTS.health.timeout),
  ),
  failureThreshold: advanced(
    integer("Number of health checks that must fail in a row before the master counts as failed.", {
      min: 1,
      max: 100,
    }).prefault(DEFAULTS.health.failureThreshold),
  ),
  startupTimeout: advanced(
    duration(
      "The master's start fails if, for this long, it passes no health check and uses neither CPU nor disk. If a restarted master uses no CPU or disk at all, its start can fail sooner, but not before `failover.restartGrace` is over.",
      {
        min: SECOND,
        max: DAY,
      },
    ).prefault(DEFAULTS.health.startupTimeout),
  ),
});

/** The probes of the master's container. The operator fills them in from the container's spec. */
const probes = z
  .array(
    z.strictObject({
      type: choice("Which probe of the master's container this is. The operator sets `probes`.", [
        "startup",
        "liveness",
        "readiness",
      ]),
      grace: duration("Time that the master has until this probe may fail.", {
        min: 0,
        max: 30 * DAY,
      }).prefault("0s"),
      port: integer("The port of an HTTP or TCP probe.", { min: 1, max: 65_535 }).optional(),
      path: path("Path and query of an HTTP probe. Without a path, the probe uses TCP.").optional(),
      scheme: choice("Scheme of an HTTP probe.", ["HTTP", "HTTPS"]).prefault("HTTP"),
      headers: z.array(z.string()).prefault([]).meta({
        description: "Headers of an HTTP probe.",
        expected: 'a list, like ["Host: example"]',
      }),
    }),
  )
  .max(3)
  .prefault([])
  .meta({
    description:
      "The probes of the master's container that the sidecar answers. The operator sets them.",
    expected: "a list with `type` in each item",
  });

/**
 * The schema of the configuration. Its input is what a user may write in the file. Its output is
 * what the program works with, where durations are milliseconds and sizes are bytes. `make docs`
 * turns the descriptions into the reference page.
 */
export const configSchema = z.strictObject({
  cluster: name("Name of the cluster, and of its Kubernetes Lease. It can't be changed later."),
  member: name(
    "Name of this member, which must be unique in the cluster. Defaults to the host name.",
  ).optional(),
  dataDirectory: path(
    "Directory in which the master keeps its data. Everything in it is replicated, except `.metamaster/`, crash dumps and the paths in `exclude`.",
  ),
  bucket,
  exclude: z.array(z.string().min(1).max(1024)).max(256).prefault([]).meta({
    description: "Files and directories that are not replicated, relative to `dataDirectory`.",
    expected: 'a list of paths or globs, like ["logs", "**/*.pid"]',
  }),
  databases: advanced(
    z.array(z.string().min(1).max(200)).max(64).prefault([]).meta({
      description:
        "A pattern, such as `shards/*`, lets the master [create and delete databases](files-and-pod.md#new-and-deleted-databases) that match it at any time. A plain path names a database that must exist. List such paths in the order in which the master writes to them, so that a failover doesn't keep a later write in one database and lose an earlier write in another.",
      expected:
        'a list of paths or globs relative to `dataDirectory`, like ["journal", "shards/*"]',
    }),
  ),
  harmlessFilters: advanced(
    z.array(z.string().min(1).max(200)).max(64).prefault([]).meta({
      description:
        "The master's [compaction filters](files-and-pod.md#compaction-filters) that remove only rows which its reads already hide. Writes wait for the upload of each compaction with any other filter.",
      expected: "a list of names from RocksDB's OPTIONS file",
    }),
  ),
  bootstrap: z
    .strictObject({
      type: choice(
        "Lets this member initialize a cluster if the prefix is empty. `New` starts without data, and `Adopt` starts with the data on this disk. Set it on one member, and only for the first start.",
        ["New", "Adopt"],
      ).optional(),
      from,
      needsPermit: operatorOnly(
        boolean(
          "Initializes a cluster only if the Lease exists and carries the operator's permit.",
        ).optional(),
      ),
    })
    .prefault({}),
  backup,
  durability: choice(
    "How acknowledged writes are protected. `OnReply` holds back the master's replies until its writes are durable, and needs `proxy`. `OnSync` makes each `fsync` of the master wait until its writes are durable. With `Async`, a failover can lose the last writes, unless the master calls the barrier itself.",
    ["Async", "OnSync", "OnReply"],
  ).prefault(DEFAULTS.durability),
  proxy: z
    .array(
      z.strictObject({
        listen: parsed<Address>(
          "Address at which the proxy accepts clients, for `durability: OnReply`. `*:8080` means port 8080 on all addresses.",
          "host:port",
          parseListenAddress,
        ),
        master: parsed<Address>(
          "Address at which the master listens. The proxy forwards the clients' requests there.",
          "host:port",
          (value) => parseAddress(value, 1),
        ),
      }),
    )
    .max(512)
    .prefault([])
    .meta({
      description:
        "One proxy for each port of the master, for `durability: OnReply`. Clients connect to the proxy instead of the master.",
      expected: "a list with `listen` and `master` in each item",
    }),
  unproxied: advanced(
    z
      .array(text("A listener of the master.", UNPROXIED_FORMS, isUnproxiedItem))
      .max(512)
      .prefault([])
      .meta({
        description:
          "The master's [further listeners](../guides/durability.md#further-listeners), at which no client writes, such as a port for metrics. With `durability: OnReply` on a machine, the proxy stays closed while the master has a listener that is neither here nor in `proxy`.",
        expected: `a list of ${UNPROXIED_FORMS}`,
      }),
  ),
  gate: advanced(
    choice(
      "Which members run the master. With `RoleAware`, all do (hot standby). With the other values, only the primary does. In a standby's pod, `HoldStart` keeps the master's container from starting, while `HoldProcess` starts the container and makes its process wait.",
      ["HoldStart", "HoldProcess", "RoleAware"],
    ).prefault(DEFAULTS.gate),
  ),
  probes: operatorOnly(probes),
  settingsFile: operatorOnly(
    path("JSON file with the settings that change while the member runs.").optional(),
  ),
  watchdogSocket: operatorOnly(
    path("Socket of `metamaster watchdog`. `metamaster sidecar` needs it.").optional(),
  ),
  syncDirectory: operatorOnly(
    path(
      "Directory that `metamaster sidecar` shares with the master's container. `durability: OnSync` and `gate: HoldProcess` need it.",
    ).optional(),
  ),
  wal: z
    .strictObject({
      maxDelay: duration(
        "Longest time that new WAL data waits before the primary starts to upload it. While writes are durable on the successor's disk, they wait at most 8 s.",
        {
          min: 1,
          max: MINUTE,
        },
      ).prefault(DEFAULTS.wal.maxDelay),
      maxRetained: advanced(
        size(
          "Limit on the disk space for files that RocksDB has deleted but that are not uploaded yet. Above it, the primary stops keeping these files, and uploads their data in a checkpoint instead.",
          {
            min: 16 * MIB,
          },
        ).prefault(DEFAULTS.wal.maxRetained),
      ),
    })
    .prefault({}),
  checkpoint: z
    .strictObject({
      interval: advanced(
        duration("Time between checkpoints.", { min: SECOND, max: DAY }).prefault(
          DEFAULTS.checkpoint.interval,
        ),
      ),
      walBytes: advanced(
        size(
          "Amount of uploaded WAL that triggers a checkpoint before `checkpoint.interval` has passed.",
          { min: MIB },
        ).prefault(DEFAULTS.checkpoint.walBytes),
      ),
    })
    .prefault({}),
  retention: z
    .strictObject({
      snapshots: advanced(
        integer("Minimum number of snapshots to keep in the bucket.", {
          min: 1,
          max: 1000,
        }).prefault(DEFAULTS.retention.snapshots),
      ),
      window: duration(
        "How long the log is kept. You can restore any point in time within this window.",
        { min: 0 },
      ).prefault(DEFAULTS.retention.window),
      gracePeriod: advanced(
        duration("Time between marking an object in the bucket as unused and deleting it.", {
          min: SECOND,
          max: 30 * DAY,
        }).prefault(DEFAULTS.retention.gracePeriod),
      ),
    })
    .prefault({}),
  restoreInPlace: advanced(
    choice(
      "Whether an undo (`restore --in-place`) is allowed. Set `Allow` on all members, but only if the master has no [data nodes](../operations/backups.md#masters-with-data-nodes).",
      ["Allow", "Forbid"],
    ).prefault(DEFAULTS.restoreInPlace),
  ),
  election: election.prefault({}),
  barrier: z
    .strictObject({
      waitFor: choice(
        "When a write counts as durable. With `Bucket`, it must be in the bucket. With `Standby`, it is enough that both the primary and its successor have synced it to their disks. The successor then also gets the writes of `Async` within about 20 ms. While there is no successor on another machine, `Standby` waits for the bucket too.",
        ["Bucket", "Standby"],
      ).prefault(DEFAULTS.barrier.waitFor),
      maxBacklog: advanced(
        size(
          "Limit on the acknowledged writes that only the primary and its successor have, while the bucket is unavailable. Each of them needs about twice as much disk space, and never takes the last free space. At the limit, writes wait for the bucket.",
          { min: 8 * MIB },
        ).prefault(DEFAULTS.barrier.maxBacklog),
      ),
      maxBacklogAge: advanced(
        duration(
          "Limit on the age of these writes. It bounds what is lost if both of their disks are destroyed while the bucket is unavailable. At the limit, writes wait for the bucket. By default there is no limit.",
          { min: 5000 },
        ).optional(),
      ),
    })
    .prefault({}),
  peer: z
    .strictObject({
      address: parsed<Address>(
        "Address at which the other members reach this one, such as `10.0.0.5:8399`. Without it, this member can't have or be a successor, so failovers and protected writes are slower.",
        "host:port",
        (value) => parseAddress(value, 0),
      ).optional(),
      node: advanced(
        text(
          "Name of this machine. The primary prefers a successor on another machine. Defaults to the host name.",
          "a name",
          isLabel,
        ).optional(),
      ),
      zone: advanced(
        text(
          "Zone of this machine. The primary prefers a successor in another zone.",
          "a name",
          isLabel,
        ).optional(),
      ),
    })
    .prefault({}),
  failover: z
    .strictObject({
      leaseDuration: duration(
        "A standby takes over if the primary has not renewed its lease for this long. If the two members have different values, the longer one applies.",
        { min: SECOND, max: leaseMsMax },
      ).prefault(DEFAULTS.failover.leaseDuration),
      detection: duration(
        "The successor takes over if it gets no ping from the primary for this long. With `0s`, there is no successor.",
        { min: 0, max: MINUTE },
      ).prefault(DEFAULTS.failover.detection),
      restartGrace: advanced(
        duration(
          "How long the primary keeps restarting a failed master in place. After that, another member takes over. A hot standby takes over without this wait.",
          { min: 0, max: DAY },
        ).prefault(DEFAULTS.failover.restartGrace),
      ),
    })
    .prefault({}),
  health: health.prefault({}),
  stop: z
    .strictObject({
      grace: advanced(
        duration("Time that the master has to exit after SIGTERM, before it gets SIGKILL.", {
          min: 0,
          max: DAY,
        }).prefault(DEFAULTS.stop.grace),
      ),
      shipTimeout: advanced(
        duration(
          "How long the primary waits for uploads that make no progress. This applies to the last writes of a stopped master, and to the checkpoint before a switchover. A member that is shutting down waits for that checkpoint at most twice this long in total.",
          {
            min: 0,
            max: DAY,
          },
        ).prefault(DEFAULTS.stop.shipTimeout),
      ),
    })
    .prefault({}),
  http: z
    .strictObject({
      address: parsed<Address>(
        "Loopback address of the HTTP API, which the master and the command line call. Port 0 picks a free port.",
        "host:port",
        parseListenAddress,
      ).prefault("127.0.0.1:8401"),
      remoteAddress: parsed<Address>(
        "Address at which other machines can read the role, metrics and probes, such as `*:8400` for all addresses. Without it, only this machine can reach the HTTP API.",
        "host:port",
        parseListenAddress,
      ).optional(),
      tlsDirectory: advanced(
        path(
          "Directory with the files `tls.crt`, `tls.key` and `ca.crt`. If it is set, `http.remoteAddress` serves [HTTPS](http.md#https).",
        ).optional(),
      ),
    })
    .prefault({}),
  logging: z
    .strictObject({
      level: choice("Lowest level that is logged.", ["Debug", "Info", "Warn", "Error"]).prefault(
        DEFAULTS.logging.level,
      ),
      format: advanced(
        choice(
          "Format of the sidecar's log lines. `Auto` is readable text on a terminal and JSON elsewhere.",
          ["Auto", "Json", "Pretty"],
        ).prefault("Auto"),
      ),
    })
    .prefault({}),
});

export type Config = z.output<typeof configSchema>;
