import { createHash, createHmac } from "node:crypto";

type Data = string | ArrayBuffer | ArrayBufferView;

/**
 * SHA-256 for the AWS SDK's signatures, or its HMAC if there is a secret. The SDK's own class
 * passes the secret as bytes. For those, Node.js 24 throws and catches two exceptions inside
 * `createHmac`, which then takes five times as long as with a string.
 */
export class S3Sha256 {
  readonly #hash: ReturnType<typeof createHash | typeof createHmac>;

  constructor(secret?: Data) {
    this.#hash =
      secret === undefined
        ? createHash("sha256")
        : createHmac("sha256", bytesOf(secret).toString("hex"), { encoding: "hex" });
  }

  update(data: Data): void {
    this.#hash.update(bytesOf(data));
  }

  async digest(): Promise<Uint8Array> {
    return this.#hash.digest();
  }
}

function bytesOf(data: Data): Buffer {
  if (typeof data === "string") return Buffer.from(data);
  return ArrayBuffer.isView(data)
    ? Buffer.from(data.buffer, data.byteOffset, data.byteLength)
    : Buffer.from(data);
}
