import { MetaMasterError, type ErrorCode } from "../base/errors.ts";
import type { Feature, RecordState } from "./record-framing.ts";

const unsupported: Record<Feature, ErrorCode> = {
  blobReference: "BlobReferencesInWal",
  batchTag: "WriteBatchUnsupported",
};

/**
 * Returns the error for a WAL whose reader is in a corrupt or unsupported state, or else undefined.
 */
export function walProblem(file: string, state: RecordState): MetaMasterError | undefined {
  if (state.kind !== "corrupt" && state.kind !== "unsupported") return undefined;
  const details = { file, offset: state.offset };
  const message = `${file}, offset ${state.offset}: ${state.reason}`;
  if (state.kind === "corrupt") return new MetaMasterError("WalCorrupt", message, { details });
  const code = state.feature === undefined ? "WalRecordUnsupported" : unsupported[state.feature];
  return new MetaMasterError(code, message, { details });
}
