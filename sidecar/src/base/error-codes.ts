import { backupErrorCodes } from "./error-codes/backup-codes.ts";
import { bucketErrorCodes } from "./error-codes/bucket-codes.ts";
import type { Catalog } from "./error-codes/catalog.ts";
import { fileErrorCodes } from "./error-codes/file-codes.ts";
import { formatErrorCodes } from "./error-codes/format-codes.ts";
import { kubeErrorCodes } from "./error-codes/kube-codes.ts";
import { logErrorCodes } from "./error-codes/log-codes.ts";
import { memberErrorCodes } from "./error-codes/member-codes.ts";
import { proxyErrorCodes } from "./error-codes/proxy-codes.ts";
import { replicaErrorCodes } from "./error-codes/replica-codes.ts";
import { appErrorCodes } from "./error-codes/app-codes.ts";

/**
 * The error codes under their headings in docs/reference/errors.md, which `make docs` generates.
 */
export const errorCodesByPart: Readonly<Record<string, Catalog>> = {
  "Command line, configuration and HTTP": appErrorCodes,
  Member: memberErrorCodes,
  Proxy: proxyErrorCodes,
  Replication: replicaErrorCodes,
  Backups: backupErrorCodes,
  Log: logErrorCodes,
  Formats: formatErrorCodes,
  Bucket: bucketErrorCodes,
  Kubernetes: kubeErrorCodes,
  Files: fileErrorCodes,
};

/** Every code of a MetaMasterError. A released code never changes its meaning. */
export const errorCodes = {
  ...appErrorCodes,
  ...memberErrorCodes,
  ...proxyErrorCodes,
  ...replicaErrorCodes,
  ...backupErrorCodes,
  ...logErrorCodes,
  ...formatErrorCodes,
  ...bucketErrorCodes,
  ...kubeErrorCodes,
  ...fileErrorCodes,
};

/** The name of an error in the catalog, such as `DiskFull`. */
export type ErrorCode = keyof typeof errorCodes;

/** Whether a value from a file or another process is an error code that this version knows. */
export function isErrorCode(text: unknown): text is ErrorCode {
  return typeof text === "string" && Object.hasOwn(errorCodes, text);
}
