import * as z from "zod";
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

const SECOND = 1000;
const MINUTE = 60 * SECOND;
const DAY = 24 * 60 * MINUTE;
const MIB = 1024 ** 2;

/** The name of a cluster or a member. */
const name = (description: string) =>
  text(description, "letters, digits, '.', '_' or '-', up to 63 characters", (value) =>
    /^[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?$/.test(value),
  );

const isLabel = (value: string): boolean => /^[\x21-\x7e]{1,253}$/.test(value);

const path = (description: string) =>
  text(
    description,
    "a path",
    (value) => value.length > 0 && value.length <= 1024 && !value.includes("\0"),
  );

const webUrl = (description: string) =>
  text(
    description,
    "an http:// or https:// URL",
    (value) => URL.canParse(value) && /^https?:$/.test(new URL(value).protocol),
  );

/** Everything after the scheme is checked by `bucketUrlFault`, which names the mistake. */
const bucketUrl = (description: string) =>
  text(
    description,
    "s3://bucket/prefix, gs://bucket/prefix, az://account.blob.core.windows.net/container/prefix or file:///absolute/path",
    (value) => URL.canParse(value) && /^(s3|gs|az|file):$/.test(new URL(value).protocol),
  );

const bucket = z.strictObject({
  url: bucketUrl("Bucket and prefix of the cluster; no other cluster may use the same prefix."),
  region: text("S3 region; default: the AWS SDK's.", "a region's name", (value) =>
    /^[a-z0-9-]{1,40}$/.test(value),
  ).optional(),
  endpoint: webUrl(
    "Endpoint of a store that speaks the API of S3, GCS or Azure, such as MinIO, Ceph or Azurite.",
  ).optional(),
  forcePathStyle: advanced(
    boolean(
      "Puts the name of the S3 bucket or Azure account into the path instead of the host name; default: true with an `endpoint`.",
    ).optional(),
  ),
  credentialsDirectory: advanced(
    path("Directory with credentials as files ([names](storage.md#credentials)).").optional(),
  ),
  caFile: advanced(path("PEM file with the CA certificate of the store.").optional()),
  encryptionKeysDirectory: path(
    "Directory with keys that encrypt all objects. [Only for new clusters](storage.md#encryption).",
  ).optional(),
  originalUrl: advanced(
    bucketUrl(
      "URL at which an encrypted cluster was created, if you have [moved its objects](storage.md#moving-an-encrypted-bucket).",
    ).optional(),
  ),
});

/** The settings of `bucket`, except its URL, for another store. */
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
        "Cluster or backups that `metamaster bootstrap` copies; default: `backup.bucket`. Without store settings of its own it uses those of `bucket`.",
      ).optional(),
    ),
    member: operatorOnly(name("Pod that founds the cluster and restores the copy.").optional()),
    slot: advanced(integer("Slot of the log to copy; default: the newest.", { min: 0 }).optional()),
    time: advanced(
      parsed(
        "Copies the state at this time, or the last backup before it.",
        "a time with its zone, like 2026-05-04T12:00:00Z",
        parseTime,
      ).optional(),
    ),
    backup: advanced(
      text("Backup to copy.", "a backup's name, its ID or latest", isBackupSelector).optional(),
    ),
    ...storeSettings("the source"),
  })
  .optional();

const periods = (what: string, count: number) =>
  advanced(
    integer(`Number of ${what} whose last backup is kept.`, { min: 0, max: 1000 }).prefault(count),
  );

const backup = z
  .strictObject({
    bucket: z.strictObject({
      url: bucketUrl(
        "Bucket and prefix for `metamaster backup`. It takes no setting from `bucket`.",
      ),
      ...storeSettings("the backups"),
    }),
    keep: z
      .strictObject({
        daily: periods("days", 7),
        weekly: periods("weeks", 4),
        monthly: periods("months", 12),
      })
      .prefault({}),
  })
  .optional();

const election = z.strictObject({
  type: advanced(
    choice(
      "`Log` elects through the bucket, `Lease` through a Kubernetes Lease; the same on all members.",
      ["Log", "Lease"],
    ).prefault("Log"),
  ),
  podUid: operatorOnly(
    text("`Lease`: UID of this pod, from the downward API (`metadata.uid`).", "a UID", (value) =>
      /^[A-Za-z0-9-]{1,64}$/.test(value),
    ).optional(),
  ),
  serviceAccount: operatorOnly(
    path("`Lease`: directory with the pod's `token`, `ca.crt` and `namespace`.").prefault(
      "/var/run/secrets/kubernetes.io/serviceaccount",
    ),
  ),
});

const health = z.strictObject({
  exec: z.array(z.string().min(1)).min(1).optional().meta({
    description: "Health check: a command that exits with 0.",
    expected: 'a list, like ["./check", "--fast"]',
  }),
  http: webUrl("Health check: a URL that returns 2xx.").optional(),
  tcp: parsed<Address>(
    "Health check: an address at which the master reacts to a connection.",
    "host:port",
    (value) => parseAddress(value, 1),
  ).optional(),
  interval: advanced(
    duration("Time between health checks.", { min: 100, max: 10 * MINUTE }).prefault("2s"),
  ),
  timeout: advanced(
    duration("Time limit of a health check, not counting the master's waits for barriers.", {
      min: 100,
      max: 10 * MINUTE,
    }).prefault("2s"),
  ),
  failureThreshold: advanced(
    integer("Failed checks in a row before the master counts as failed.", {
      min: 1,
      max: 100,
    }).prefault(3),
  ),
  startupTimeout: advanced(
    duration(
      "A start fails after this long without a successful check or use of processor or disk. A restart that uses neither at all can fail after `failover.restartGrace`.",
      {
        min: SECOND,
        max: DAY,
      },
    ).prefault("2m"),
  ),
});

/** The operator fills these in from the container's spec. */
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
      path: path("Path and query of an HTTP probe; unset: TCP.").optional(),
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
 * What a user may write in the configuration file (input) and what the program works with (output):
 * durations in milliseconds, sizes in bytes.
 */
export const configSchema = z.strictObject({
  cluster: name("Name of the cluster, and of its Kubernetes Lease; it can't be changed later."),
  member: name("Name of this member, unique in the cluster; default: the host name.").optional(),
  dataDirectory: path(
    "The master's directory. Everything in it is replicated, except `.metamaster/`, crash dumps and `exclude`.",
  ),
  bucket,
  exclude: z.array(z.string().min(1).max(1024)).max(256).prefault([]).meta({
    description: "Files and directories that are not replicated, relative to `dataDirectory`.",
    expected: 'a list of paths or globs, like ["logs", "**/*.pid"]',
  }),
  databases: advanced(
    z.array(z.string().min(1).max(200)).max(64).prefault([]).meta({
      description:
        "Databases that must exist, in the order in which the master writes to them. All others are [found](data-directory.md#what-is-replicated).",
      expected: 'a list of paths relative to `dataDirectory`, like ["journal", "state"]',
    }),
  ),
  bootstrap: z
    .strictObject({
      type: choice(
        "Founds a cluster if the prefix is empty: `New` without data, `Adopt` with the data on the disk. Set it for one start of one member.",
        ["New", "Adopt"],
      ).optional(),
      from,
      needsPermit: operatorOnly(
        boolean("Founds a cluster only if the Lease allows it, and not without one.").optional(),
      ),
    })
    .prefault({}),
  backup,
  durability: choice(
    "What waits until the master's writes are durable: its fsync (`OnSync`), its replies (`OnReply`) or nothing (`Async`).",
    ["Async", "OnSync", "OnReply"],
  ).prefault("Async"),
  proxy: z
    .array(
      z.strictObject({
        listen: parsed<Address>(
          "`OnReply`: where clients connect; `*:8080` is all addresses.",
          "host:port",
          parseListenAddress,
        ),
        master: parsed<Address>("`OnReply`: where the master listens.", "host:port", (value) =>
          parseAddress(value, 1),
        ),
      }),
    )
    .max(16)
    .prefault([])
    .meta({
      description: "`OnReply`: the master's ports. Clients connect to the member instead.",
      expected: "a list with `listen` and `master` in each item",
    }),
  gate: advanced(
    choice(
      "Where the master runs. `HoldStart` and `HoldProcess`: on the primary only. With `HoldProcess` its container also runs on standbys, where its process waits. `RoleAware`: on every member.",
      ["HoldStart", "HoldProcess", "RoleAware"],
    ).prefault("HoldProcess"),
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
      "`OnSync` and `HoldProcess`: directory that `metamaster sidecar` shares with the master's container.",
    ).optional(),
  ),
  wal: z
    .strictObject({
      maxDelay: duration("New WAL is uploaded at least this often.", {
        min: 1,
        max: MINUTE,
      }).prefault("500ms"),
      maxRetained: advanced(
        size("Disk space for files that RocksDB has deleted but that are not uploaded yet.", {
          min: 16 * MIB,
        }).prefault("8GiB"),
      ),
    })
    .prefault({}),
  checkpoint: z
    .strictObject({
      interval: advanced(
        duration("Time between checkpoints.", { min: SECOND, max: DAY }).prefault("5m"),
      ),
      walBytes: advanced(
        size("Uploading this much WAL also triggers a checkpoint.", { min: MIB }).prefault(
          "256MiB",
        ),
      ),
    })
    .prefault({}),
  retention: z
    .strictObject({
      snapshots: advanced(
        integer("Number of snapshots to keep.", { min: 1, max: 1000 }).prefault(3),
      ),
      window: duration("How far back any point in time can be restored.", { min: 0 }).prefault(
        "24h",
      ),
      gracePeriod: advanced(
        duration("Time between marking an object as unused and deleting it.", {
          min: SECOND,
          max: 30 * DAY,
        }).prefault("1h"),
      ),
    })
    .prefault({}),
  restoreInPlace: advanced(
    choice(
      "`Forbid` refuses `restore --in-place`. Set it on all members if the master has [data nodes](../guides/data-nodes.md).",
      ["Allow", "Forbid"],
    ).prefault("Allow"),
  ),
  election: election.prefault({}),
  barrier: z
    .strictObject({
      waitFor: choice(
        "What makes a write durable: the bucket (`Bucket`), or also the disks of primary and successor (`Standby`).",
        ["Bucket", "Standby"],
      ).prefault("Bucket"),
    })
    .prefault({}),
  peer: z
    .strictObject({
      address: parsed<Address>(
        "Address at which the other members reach this one, such as `10.0.0.5:8399`. Unset: no successor.",
        "host:port",
        (value) => parseAddress(value, 0),
      ).optional(),
      node: advanced(
        text("Name of this machine; default: the host name.", "a name", isLabel).optional(),
      ),
      zone: advanced(
        text(
          "Zone of this machine. A successor in another zone is preferred.",
          "a name",
          isLabel,
        ).optional(),
      ),
    })
    .prefault({}),
  failover: z
    .strictObject({
      leaseDuration: duration(
        "A standby takes over after this time without a sign of life, or after the primary's if that is longer.",
        { min: SECOND, max: leaseMsMax },
      ).prefault("15s"),
      detection: duration(
        "The successor takes over after this time without a ping of the primary; `0s` names no successor.",
        { min: 0, max: MINUTE },
      ).prefault("5s"),
      restartGrace: advanced(
        duration(
          "For this long after a failure the master is restarted in place, then another member takes over.",
          { min: 0, max: DAY },
        ).prefault("10s"),
      ),
    })
    .prefault({}),
  health: health.prefault({}),
  stop: z
    .strictObject({
      grace: advanced(
        duration("Time between SIGTERM and SIGKILL for the master.", {
          min: 0,
          max: DAY,
        }).prefault("30s"),
      ),
      shipTimeout: advanced(
        duration(
          "How long the last uploads of a stopped master may make no progress. The same holds for the checkpoint before a switchover. A stop waits for it at most twice as long.",
          {
            min: 0,
            max: DAY,
          },
        ).prefault("30s"),
      ),
    })
    .prefault({}),
  http: z
    .strictObject({
      address: parsed<Address>(
        "Loopback address of the HTTP API for this machine; port 0 is a free port.",
        "host:port",
        parseListenAddress,
      ).prefault("127.0.0.1:8401"),
      remoteAddress: parsed<Address>(
        "Address at which other machines can read status, metrics and probes, such as `*:8400` for all addresses. Unset: none.",
        "host:port",
        parseListenAddress,
      ).optional(),
      tlsDirectory: advanced(
        path(
          "Serves HTTPS at `http.remoteAddress` with the files `tls.crt`, `tls.key` and `ca.crt` in this directory ([more](http.md#https)).",
        ).optional(),
      ),
    })
    .prefault({}),
  logging: z
    .strictObject({
      level: choice("Lowest level that is logged.", ["Debug", "Info", "Warn", "Error"]).prefault(
        "Info",
      ),
      format: advanced(
        choice("`Auto` is readable text on a terminal and JSON elsewhere.", [
          "Auto",
          "Json",
          "Pretty",
        ]).prefault("Auto"),
      ),
    })
    .prefault({}),
});

export type Config = z.output<typeof configSchema>;
