import { MetaMasterError, type ErrorCode } from "../../base/errors.ts";
import { BUCKET_EXIT_CODE } from "../../../../api/src/problems.ts";

interface ExitCode {
  readonly code: number;
  readonly meaning: string;
}

/** Exit codes of the command line (docs/reference/cli.md). Released numbers never change. */
export const exitCodes = {
  ok: { code: 0, meaning: "Success." },
  failure: { code: 1, meaning: "Any failure without a code of its own." },
  usage: { code: 2, meaning: "The command line or the configuration is invalid." },
  halted: { code: 3, meaning: "The member is halted and waits for `metamaster resume`." },
  bucket: {
    code: BUCKET_EXIT_CODE,
    meaning: "The bucket is unreachable, denies access, or is not safe to use.",
  },
  corrupt: { code: 5, meaning: "Data in the bucket or on this disk is corrupt." },
  notPrimary: { code: 6, meaning: "This member is not the primary." },
  unreachable: { code: 7, meaning: "No member answers on this machine." },
  unshipped: {
    code: 8,
    meaning:
      "`run` stopped before all WAL was uploaded; the rest is uploaded after the next start.",
  },
  masterAlive: {
    code: 9,
    meaning: "`run` stopped, but the master could not be killed and may still be writing.",
  },
  inUse: {
    code: 10,
    meaning: "The data directory or an address is in use by another process.",
  },
  unprotected: {
    code: 11,
    meaning:
      "`status`: writes are not protected or their protection is unconfirmed, the first upload is still running, or the master has opened no database yet. `init`: the command finished, but printed `NOT PROTECTED` or `UNPROVEN`.",
  },
  notWorking: {
    code: 12,
    meaning:
      "`status`: the member reports an error, is starting its master, is waiting for a member with a tail, or is neither a serving primary nor a standby with data. `restore --in-place`: the data was restored, but no master is serving. `accept-loss`: the loss was accepted, but no member has taken over.",
  },
  noStandby: {
    code: 13,
    meaning:
      "`status`: this primary serves, but the bucket fails or is far behind, so its writes are on two disks only. Without Kubernetes also: this member works, but the cluster has no standby that could take over, or no primary that serves, or its backups can't be read.",
  },
  defect: {
    code: 70,
    meaning: "An unexpected error: please report it with MetaMaster's log output.",
  },
  hungUp: { code: 129, meaning: "`run` stopped, because its terminal was closed (SIGHUP)." },
  interrupted: {
    code: 130,
    meaning: "Interrupted by SIGINT, SIGTERM or SIGHUP.",
  },
} as const satisfies Readonly<Record<string, ExitCode>>;

const byCode: Readonly<Partial<Record<ErrorCode, ExitCode>>> = {
  AddressInUse: exitCodes.inUse,
  BucketUrlInvalid: exitCodes.usage,
  ConfigInvalid: exitCodes.usage,
  ConfigMissing: exitCodes.usage,
  DirectoryInUse: exitCodes.inUse,
  Interrupted: exitCodes.interrupted,
  HttpAddressInvalid: exitCodes.usage,
  LeadershipLost: exitCodes.notPrimary,
  MasterWillNotDie: exitCodes.masterAlive,
  MemberUnreachable: exitCodes.unreachable,
  NotPrimary: exitCodes.notPrimary,
  TermEnded: exitCodes.notPrimary,
  UsageInvalid: exitCodes.usage,
};

/** Returns the exit code for an error. Anything but a `MetaMasterError` counts as a bug. */
export function exitCodeOf(error: unknown): number {
  if (!(error instanceof MetaMasterError)) return exitCodes.defect.code;
  const own = byCode[error.code];
  if (own !== undefined) return own.code;
  if (error.code.startsWith("Bucket")) return exitCodes.bucket.code;
  return error.kind === "corrupt" ? exitCodes.corrupt.code : exitCodes.failure.code;
}
