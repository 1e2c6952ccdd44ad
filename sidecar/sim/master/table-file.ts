import { crc32c, maskCrc } from "../../src/rocksdb/crc32c.ts";
import { Decoder, Encoder } from "./coding.ts";

/** A value under a key, with the sequence number that wrote it. */
export interface Row {
  readonly key: string;
  readonly value: string;
  readonly sequence: number;
}

type Entry = readonly [key: Buffer, value: Uint8Array];

const ROWS_PER_BLOCK = 16;
const TRAILER_BYTES = 5;
const FOOTER_BYTES = 53;
const CRC32C = 1;
/** format_version 2 and the magic number. */
const FOOTER_END = Buffer.from("02000000f7cff485b741e288", "hex");
const PUT = 1;

/**
 * A minimal block-based table (table/format.h): data blocks, index, properties, metaindex and
 * footer. It does not share code with the product's reader, so a bug there can't hide here.
 * `padding` becomes a meta block. It stands for the rows of a real table, and costs far less time.
 */
export function encodeTable(rows: readonly Row[], padding?: Uint8Array): Uint8Array {
  const parts: Uint8Array[] = [];
  let size = 0;
  /** Returns the handle of the block. */
  const append = (entries: readonly Entry[]): Uint8Array => {
    const block = encodeBlock(entries);
    const handle = new Encoder().varint(size).varint(block.length - TRAILER_BYTES);
    parts.push(block);
    size += block.length;
    return handle.done();
  };
  const blocks: Entry[] = [];
  for (let at = 0; at < rows.length; at += ROWS_PER_BLOCK) {
    const entries = rows.slice(at, at + ROWS_PER_BLOCK).map(encodeRow);
    blocks.push([entries.at(-1)![0], append(entries)]);
  }
  const dataSize = size;
  const index = append(blocks);
  const properties = append([
    [Buffer.from("rocksdb.data.size"), new Encoder().varint(dataSize).done()],
    [Buffer.from("rocksdb.format.version"), FOOTER_END.subarray(0, 1)],
    [Buffer.from("rocksdb.num.entries"), new Encoder().varint(rows.length).done()],
  ]);
  const meta: Entry[] = [[Buffer.from("rocksdb.properties"), properties]];
  const name = Buffer.from("simulated.padding");
  if (padding !== undefined) meta.push([name, append([[name, padding]])]);
  const metaindex = append(meta);
  const handles = Buffer.concat(
    [Buffer.of(CRC32C), metaindex, index],
    FOOTER_BYTES - FOOTER_END.length,
  );
  return Buffer.concat([...parts, handles, FOOTER_END]);
}

/** Undefined if the table is damaged. Like RocksDB, it ignores the padding in the footer. */
export function decodeTable(bytes: Uint8Array): Row[] | undefined {
  const footer = bytes.subarray(-FOOTER_BYTES);
  if (footer[0] !== CRC32C || !FOOTER_END.equals(footer.subarray(-FOOTER_END.length))) {
    return undefined;
  }
  const blocksOf = (handles: Decoder): Entry[][] =>
    decodeBlock(bytes, handles).map(([, handle]) => decodeBlock(bytes, new Decoder(handle)));
  try {
    const handles = new Decoder(footer.subarray(1));
    // The metaindex comes first. Only its checksums matter.
    blocksOf(handles);
    return blocksOf(handles).flat().map(decodeRow);
  } catch {
    return undefined;
  }
}

function encodeRow({ key, value, sequence }: Row): Entry {
  const suffix = new Encoder().fixed64(sequence * 256 + PUT).done();
  return [Buffer.concat([Buffer.from(key, "latin1"), suffix]), Buffer.from(value, "latin1")];
}

function decodeRow([key, value]: Entry): Row {
  return {
    key: key.toString("latin1", 0, key.length - 8),
    value: Buffer.from(value).toString("latin1"),
    sequence: key.readUIntLE(key.length - 7, 6),
  };
}

/** With one restart point, no shared prefixes, and the trailer of an uncompressed block. */
function encodeBlock(entries: readonly Entry[]): Uint8Array {
  const output = new Encoder();
  for (const [key, value] of entries) {
    output.varint(0).varint(key.length).varint(value.length).raw(key).raw(value);
  }
  const checked = output.fixed32(0).fixed32(1).byte(0).done();
  return output.fixed32(maskCrc(crc32c(checked))).done();
}

/** Reads the block at the next handle in `handles`. Throws if it is damaged. */
function decodeBlock(file: Uint8Array, handles: Decoder): Entry[] {
  const offset = handles.varint();
  const size = handles.varint();
  const block = new Decoder(file.subarray(offset));
  const checked = block.raw(size + 1);
  if (block.fixed32() !== maskCrc(crc32c(checked))) throw new Error("wrong checksum");
  const input = new Decoder(checked.subarray(0, size - 8));
  const entries: Entry[] = [];
  while (input.more) {
    input.varint(); // Skips the number of bytes that the key shares with the previous one.
    const keyBytes = input.varint();
    const valueBytes = input.varint();
    entries.push([input.raw(keyBytes), input.raw(valueBytes)]);
  }
  return entries;
}
