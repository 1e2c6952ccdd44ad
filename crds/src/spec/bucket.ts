import * as z from "zod";
import { CLOUD_STORES } from "../../../api/src/stores.ts";
import { rules, secretRef } from "../field-types.ts";

/** The schemes of all cloud stores, as alternatives in a regular expression. */
export const CLOUD_SCHEMES = Object.keys(CLOUD_STORES).join("|");

/** The schema of the URL of a bucket and prefix in S3, Google Cloud Storage or Azure. */
export const bucketUrl = z
  .string()
  .max(512)
  .regex(
    /^((s3|gs):\/\/[a-z0-9][a-z0-9._-]{1,220}|az:\/\/[a-z0-9]{3,24}\.[a-z0-9.-]+\/[a-z0-9-]{3,63})(\/[A-Za-z0-9._/-]*)?$/,
  );

/** The rule that rejects S3 Express One Zone at once. The sidecar would refuse it only in a pod. */
export const notExpress = {
  rule: "!self.matches('^s3://[^/]*--xa?-s3(/|$)')",
  message: "S3 Express One Zone is not supported; use a general purpose bucket",
};

/** The fields that describe how to access a store, apart from its URL. */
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
      "forcePathStyle puts the name of the S3 bucket or Azure account into the path of requests instead of the host name. Defaults to true if endpoint is set, except for Alibaba OSS.",
  }),
  credentials: z.object({ secretRef }).optional().meta({
    description:
      "credentials refers to a Secret with the store's credentials. For S3 it has the keys `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY` and optionally `AWS_SESSION_TOKEN`. For Google Cloud Storage it has `credentials.json`. For Azure it has `AZURE_STORAGE_KEY` or `AZURE_STORAGE_SAS_TOKEN`. If unset, the pods use workload identity; see serviceAccount.annotations.",
  }),
  encryption: z.object({ secretRef }).optional().meta({
    description:
      "encryption refers to a Secret with the keys that encrypt all objects in the bucket, each as 32 random bytes in base64. The key whose name sorts last encrypts new objects. Encryption can't be turned on or off for a prefix later.",
  }),
  originalUrl: z
    .string()
    .max(512)
    .regex(new RegExp(`^(${CLOUD_SCHEMES}|file)://[!-~]+$`))
    .optional()
    .meta({
      description:
        "originalUrl is the URL at which an encrypted cluster was created. Set it if you have copied the cluster's objects to another url, because members otherwise refuse the copy.",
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

/** The schema of `spec.bucket`. */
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
