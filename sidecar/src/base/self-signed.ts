import { generateKeyPairSync, sign } from "node:crypto";

/** A PEM certificate and its key. */
export interface SelfSigned {
  readonly cert: string;
  readonly key: string;
}

/** ecdsa-with-SHA256 */
const ALGORITHM = der(0x30, Buffer.from("06082a8648ce3d040302", "hex"));
/** The name of both issuer and subject. It is empty, which is valid. */
const NAME = der(0x30);
const VALIDITY = der(0x30, utcTime("000101000000Z"), utcTime("491231235959Z"));

/**
 * Creates a new key and a self-signed certificate, for clients that need no CA: the kubelet doesn't
 * verify certificates, and other members compare the fingerprint. Node.js can't create
 * certificates, so this writes the few fields of X.509 version 1 (RFC 5280, 4.1).
 */
export function selfSigned(): SelfSigned {
  const { publicKey, privateKey } = generateKeyPairSync("ec", { namedCurve: "P-256" });
  const serial = der(0x02, Buffer.from([1]));
  const subject = publicKey.export({ type: "spki", format: "der" });
  const content = der(0x30, serial, ALGORITHM, NAME, VALIDITY, NAME, subject);
  const signature = der(0x03, Buffer.from([0]), sign("sha256", content, privateKey));
  const text = der(0x30, content, ALGORITHM, signature).toString("base64");
  return {
    cert: `-----BEGIN CERTIFICATE-----\n${text.replace(/(.{64})/g, "$1\n")}\n-----END CERTIFICATE-----\n`,
    key: privateKey.export({ type: "pkcs8", format: "pem" }).toString(),
  };
}

/** Encodes a time of the form YYMMDDhhmmssZ as an ASN.1 UTCTime. */
function utcTime(text: string): Buffer {
  return der(0x17, Buffer.from(text));
}

/**
 * Encodes an ASN.1 value in DER: the tag, the length, and `parts` with up to 65,535 bytes in all.
 */
function der(tag: number, ...parts: readonly Uint8Array[]): Buffer {
  const content = Buffer.concat(parts);
  return Buffer.concat([Buffer.from([tag, ...derLength(content.length)]), content]);
}

/** Encodes a length in DER. From 128 on, a first byte says how many bytes follow. */
function derLength(length: number): number[] {
  if (length < 128) return [length];
  if (length < 256) return [0x81, length];
  return [0x82, length >> 8, length];
}
