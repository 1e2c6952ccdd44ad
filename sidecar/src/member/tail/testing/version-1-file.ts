import { crc32 } from "node:zlib";
import { sha256Hex } from "../../../base/sha256.ts";
import type { Piece } from "../tail.ts";

const SECTOR_BYTES = 512;
const PAYLOAD_BYTES = 492;
const AREA_SECTORS = 16;
/** The size of each of the file's two identical halves. */
export const HALF_BYTES = (2 * AREA_SECTORS + 17_064) * SECTOR_BYTES;

/** Returns the bytes of a tail in which version 0.4.0 has stored these pieces of epoch 4. */
export function version1File(id: string, connection: string, pieces: readonly Piece[]): Buffer {
  const file = Buffer.alloc(2 * HALF_BYTES);
  const put = (place: number, key: Uint8Array, stamp: number, payload: Uint8Array): void => {
    const sector = Buffer.alloc(SECTOR_BYTES);
    sector.set(key, 4);
    sector.writeBigUInt64LE(BigInt(stamp), 12);
    sector.set(payload, 20);
    sector.writeUInt32LE(crc32(sector.subarray(4), place));
    for (const half of [0, HALF_BYTES]) file.set(sector, half + place * SECTOR_BYTES);
  };
  const putHead = (generation: number, fields: object): void => {
    const empty = { connection: "", epoch: 0, logged: 0, last: 0, end: 0, syncedEnd: 0 };
    const json = JSON.stringify({ id, generation, ...empty, ...fields }).padEnd(PAYLOAD_BYTES);
    put((generation % 2) * AREA_SECTORS, Buffer.from("MMTAIL01"), generation, Buffer.from(json));
  };

  // The real file has such empty sectors up to its end. These suffice for small pieces.
  for (let place = 0; place < 200; place++) put(place, Buffer.alloc(8), 0, Buffer.alloc(0));
  for (const generation of [0, 1]) putHead(generation, {});

  const key = Buffer.from(sha256Hex(id + connection).slice(0, 16), "hex").toReversed();
  let stream = Buffer.alloc(0);
  for (const { number, bytes } of pieces) {
    const syncedEnd = stream.length;
    stream = Buffer.concat([stream, bytes, Buffer.alloc(4)]);
    stream.writeUInt32LE(bytes.length, stream.length - 4);
    const end = stream.length;
    const full = Math.floor(end / (8 * PAYLOAD_BYTES)) * 8;
    const area = ((number + 1) % 2) * AREA_SECTORS;
    for (let index = 0; index * PAYLOAD_BYTES < end; index++) {
      const payload = stream.subarray(index * PAYLOAD_BYTES, (index + 1) * PAYLOAD_BYTES);
      if (index < full) put(2 * AREA_SECTORS + index, key, index, payload);
      else put(area + 1 + index - full, key, end, payload);
    }
    putHead(number + 1, { connection, epoch: 4, last: number, end, syncedEnd });
  }
  return file;
}
