import { crc32c, maskCrc } from "../crc32c.ts";
import type { BlockHandle } from "../table/block-entries.ts";
import { ByteWriter } from "./bytes.ts";

export interface TableLayout {
  /** The size of each data block. */
  readonly blocks?: readonly number[];
  /** 0 gives the legacy footer. From 4 on, the index is delta-encoded. */
  readonly version?: number;
  /** Any type but 0 has the values of crc32c, or of another function if `isNewChecksum` is set. */
  readonly checksumType?: number;
  readonly isNewChecksum?: boolean;
  readonly isPartitioned?: boolean;
  /** Null leaves out the properties block. */
  readonly properties?: Readonly<Record<string, Uint8Array>> | null;
  /** Bytes before the index that no handle refers to. */
  readonly strayBytes?: number;
  /** Changes the data blocks that the index lists. */
  readonly listed?: (handles: readonly BlockHandle[]) => readonly BlockHandle[];
  /** Changes the index before its checksum is computed. Returns it with its compression type. */
  readonly storeIndex?: (index: Uint8Array) => readonly [Uint8Array, number];
}

export const varint = (value: number): Uint8Array => new ByteWriter().varint(value).done();
export const fixed32 = (value: number): Uint8Array => new ByteWriter().fixed32(value).done();
const handleOf = ({ offset, size }: BlockHandle): Uint8Array =>
  Buffer.concat([varint(offset), varint(size)]);
const withCrc = (bytes: Uint8Array): Uint8Array[] => [bytes, fixed32(maskCrc(crc32c(bytes)))];
const filler = (size: number): Uint8Array => Buffer.alloc(size, "some rows");

/** A block-based table, also with layouts that RocksDB doesn't write. */
export function writeTable(layout: TableLayout = {}): Buffer {
  const {
    blocks = [40, 30, 50, 20],
    version = 5,
    checksumType = 1,
    isPartitioned = false,
  } = layout;
  const context = version >= 6 ? 0x9abcdef1 : 0;
  const parts: Uint8Array[] = [];
  let offset = 0;
  const checksumOf = (bytes: Uint8Array): Uint8Array => {
    const crc = layout.isNewChecksum === true ? crc32c(bytes) : maskCrc(crc32c(bytes));
    return fixed32((checksumType === 0 ? 0 : crc) + (context === 0 ? 0 : context ^ offset));
  };
  const append = (content: Uint8Array, compression = 0): BlockHandle => {
    const checked = Buffer.concat([content, Uint8Array.of(compression)]);
    const handle = { offset, size: content.length };
    parts.push(checked, checksumOf(checked));
    offset += checked.length + 4;
    return handle;
  };
  const indexOf = (handles: readonly BlockHandle[]): Uint8Array =>
    indexBlock(handles, version >= 4);

  const written = blocks.map((size) => append(filler(size)));
  const data = layout.listed?.(written) ?? written;
  const dataSize = offset;
  const meta: Record<string, Uint8Array> = {};
  if (isPartitioned) {
    meta["partitionedfilter.a"] = handleOf(append(indexOf([append(filler(9)), append(filler(7))])));
  } else {
    meta["fullfilter.a"] = handleOf(append(filler(9)));
  }
  parts.push(filler(layout.strayBytes ?? 0));
  offset += layout.strayBytes ?? 0;
  const top = indexOf(
    isPartitioned ? [data.slice(0, 2), data.slice(2)].map((part) => append(indexOf(part))) : data,
  );
  const [storedIndex, compression] = layout.storeIndex?.(top) ?? [top, 0];
  const index = handleOf(append(storedIndex, compression));
  if (version >= 6) meta["rocksdb.index"] = index;
  const properties = {
    "rocksdb.block.based.table.index.type": fixed32(isPartitioned ? 2 : 0),
    "rocksdb.data.size": varint(dataSize),
    "rocksdb.index.value.is.delta.encoded": varint(version >= 4 ? 1 : 0),
    ...layout.properties,
  };
  if (layout.properties !== null) {
    meta["rocksdb.properties"] = handleOf(append(metaBlock(properties)));
  }
  const metaindex = append(metaBlock(meta));

  const fields =
    version >= 6
      ? [fixed32(0x7a003e), fixed32(0), fixed32(context), fixed32(metaindex.size)]
      : [handleOf(metaindex), index];
  const middle = Buffer.concat(fields, 40);
  if (version === 0) {
    return Buffer.concat([...parts, middle, Buffer.from("57fb808b247547db", "hex")]);
  }
  const magic = Buffer.from("f7cff485b741e288", "hex");
  const footer = Buffer.concat([Uint8Array.of(checksumType), middle, fixed32(version), magic]);
  if (version >= 6) footer.set(checksumOf(footer), 5);
  return Buffer.concat([...parts, footer]);
}

function indexBlock(handles: readonly BlockHandle[], isDeltaEncoded: boolean): Uint8Array {
  const output = new ByteWriter();
  for (const [at, handle] of handles.entries()) {
    const growth = handle.size - (handles[at - 1]?.size ?? 0);
    if (!isDeltaEncoded) {
      output.byte(0).byte(1).byte(handleOf(handle).length).byte(at).raw(handleOf(handle));
    } else if (at % 3 === 0) {
      output.byte(0).byte(1).byte(at).raw(handleOf(handle));
    } else {
      output
        .byte(1)
        .byte(1)
        .byte(at)
        .varint(growth < 0 ? -2 * growth - 1 : 2 * growth);
    }
  }
  return output.fixed32(0).fixed32(1).done();
}

function metaBlock(values: Readonly<Record<string, Uint8Array>>): Uint8Array {
  const output = new ByteWriter();
  for (const [name, value] of Object.entries(values)) {
    output.byte(0).varint(name.length).varint(value.length).raw(Buffer.from(name)).raw(value);
  }
  return output.fixed32(0).fixed32(1).done();
}

/** A blob file with values of these sizes. `expiration` makes it one of the stacked BlobDB. */
export function writeBlobFile(sizes: readonly number[], expiration = 0n): Buffer {
  const range = new ByteWriter().fixed64(expiration).fixed64(expiration).done();
  const header = new ByteWriter()
    .fixed32(0x248f37)
    .fixed32(1)
    .fixed32(0)
    .byte(expiration === 0n ? 0 : 1)
    .byte(0)
    .raw(range);
  const records = sizes.flatMap((size) => {
    const head = new ByteWriter().fixed64(3n).fixed64(BigInt(size)).fixed64(expiration).done();
    return [...withCrc(head), ...withCrc(filler(3 + size)).toReversed()];
  });
  const footer = new ByteWriter().fixed32(0x248f37).fixed64(BigInt(sizes.length)).raw(range);
  return Buffer.concat([header.done(), ...records, ...withCrc(footer.done())]);
}
