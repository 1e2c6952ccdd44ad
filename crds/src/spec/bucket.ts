import * as z from "zod";
import { rules, secretRef } from "../field-types.ts";

export const bucketUrl = z
  .string()
  .max(512)
  .regex(
    /^((s3|gs):\/\/[a-z0-9][a-z0-9._-]{1,220}|az:\/\/[a-z0-9]{3,24}\.[a-z0-9.-]+\/[a-z0-9-]{3,63})(\/[A-Za-z0-9._/-]*)?$/,
  );

/** The sidecar would refuse such a bucket only in its pod. */
export const notExpress = {
  rule: "!self.matches('^s3://[^/]*--xa?-s3(/|$)')",
  message: "S3 Express One Zone is not supported; use a general purpose bucket",
};

/** How to reach the store behind a URL. */
export const storeFields = {
  region: z.string().max(64).optional().meta({
    description:
      "region is the S3 region. If unset, the AWS SDK takes it from the pod's environment.",
  }),
  endpoint: z
    .string()
    .max(512)
    .regex(/^https?:\/\/[!-.0-?A-~]+$/)
    .optional()
    .meta({
      description:
        "endpoint is the address of a compatible store, such as `https://minio.storage:9000`. It must not contain credentials. If unset, the cloud provider's own endpoint is used.",
    }),
  forcePathStyle: z.boolean().optional().meta({
    description:
      "forcePathStyle puts the name of the S3 bucket or Azure account into the path of requests instead of the host name. Defaults to true if endpoint is set.",
  }),
  credentials: z.object({ secretRef }).optional().meta({
    description:
      "credentials refers to a Secret with the keys `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY` and optionally `AWS_SESSION_TOKEN`, `credentials.json` for Google Cloud Storage, or `AZURE_STORAGE_KEY` or `AZURE_STORAGE_SAS_TOKEN` for Azure. If unset, the pods use workload identity; see serviceAccount.annotations.",
  }),
  encryption: z.object({ secretRef }).optional().meta({
    description:
      "encryption refers to a Secret with the keys that encrypt all objects in the bucket, each as 32 random bytes in base64. The key whose name sorts last encrypts new objects. It can't be added to a prefix or removed from it later.",
  }),
  originalUrl: z
    .string()
    .max(512)
    .regex(/^(s3|gs|az|file):\/\/[!-~]+$/)
    .optional()
    .meta({
      description:
        "originalUrl is the URL at which an encrypted cluster was created, if you have copied its objects to url. Members refuse a copy without it.",
    }),
  ca: z
    .object({
      secretRef,
      key: z.string().min(1).max(253).default("ca.crt").meta({
        description: "key is the key in the Secret that holds the certificate.",
      }),
    })
    .optional()
    .meta({
      description:
        "ca refers to a Secret with the PEM certificate of the authority that signed the store's certificate.",
    }),
};

export const bucket = z
  .object({
    url: bucketUrl.meta({
      description:
        "url is the bucket and prefix that store the cluster's log and snapshots: `s3://bucket/prefix`, `gs://bucket/prefix` or `az://account.blob.core.windows.net/container/prefix`. Each cluster needs its own prefix. Immutable.",
      ...rules(notExpress, {
        rule: "self == oldSelf",
        message:
          "is immutable, because the cluster's log is stored there; to use another prefix, create a new MetaMasterCluster with bootstrap.from",
      }),
    }),
    ...storeFields,
  })
  .meta({
    description: "bucket is the object store that holds the cluster's log and snapshots.",
    ...rules({
      rule: "has(self.encryption) == has(oldSelf.encryption)",
      message:
        "encryption can't be added or removed; create a new MetaMasterCluster with another url",
    }),
  });
