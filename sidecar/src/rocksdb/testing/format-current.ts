import { manifestFileName } from "../file-names.ts";

/** Builds the content of a CURRENT file, which tells RocksDB which MANIFEST to open. */
export function formatCurrent(manifestNumber: number): Uint8Array {
  return Buffer.from(`${manifestFileName(manifestNumber)}\n`, "latin1");
}
