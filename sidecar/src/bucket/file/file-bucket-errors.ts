import { MetaMasterError, messageOf } from "../../base/errors.ts";
import { errnoOf } from "../../base/system/node-file-errors.ts";
import { bucketError, keyFolderConflict, type ErrorContext } from "../bucket-errors.ts";

/**
 * Converts an error of node:fs into the bucket error for its errno, such as `BucketFull` for
 * ENOSPC. A MetaMasterError is returned unchanged.
 */
export function fileBucketError(error: unknown, context: ErrorContext): MetaMasterError {
  if (error instanceof MetaMasterError) return error;
  const errno = errnoOf(error);
  const why = `${messageOf(error)}.`;
  const options = { cause: error, details: { errno } };
  switch (errno) {
    case "ENOSPC":
    case "EDQUOT":
      return bucketError("BucketFull", context, why, {
        ...options,
        hint: "Free some space on the file system of the bucket, or raise its quota. MetaMaster retries.",
      });
    case "EACCES":
    case "EPERM":
    case "EROFS":
      return bucketError("BucketAccessDenied", context, why, {
        ...options,
        hint: "MetaMaster needs to read and write the bucket's folder, on a file system with hard links. Check its owner and permissions.",
      });
    case "EISDIR":
    case "ENOTDIR":
    case "ENOTEMPTY":
      return keyFolderConflict(context.url, context.key ?? "", error);
    case "EXDEV":
      return bucketError("BucketRequestInvalid", context, why, {
        ...options,
        hint: "The whole bucket folder must be on one file system, without mount points below it.",
      });
    case "ENOTSUP":
      return bucketError(
        "BucketRequestInvalid",
        context,
        "its file system does not support this.",
        {
          ...options,
          hint: "Put the bucket's folder on a file system with hard links, such as ext4, XFS or NFS.",
        },
      );
    case undefined:
    default:
      return bucketError("BucketUnavailable", context, why, {
        ...options,
        hint: "MetaMaster retries. If this persists, check the disk or the mount of the bucket.",
      });
  }
}
