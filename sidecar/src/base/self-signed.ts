import { generateKeyPairSync, sign } from "node:crypto";

/** A PEM certificate and its key. */
export interface SelfSigned {
  readonly cert: string;
  readonly key: string;
}

/** ecdsa-with-SHA256 */
const ALGORITHM = der(0x30, Buffer.from("06082a8648ce3d040302", "hex"));
/** An empty name is valid. */
const NAME = der(0x30);
const VALIDITY = der(0x30, utcTime("000101000000Z"), utcTime("491231235959Z"));

/**
 * Creates a certificate that no client trusts, for callers that check none, such as the kubelet.
 * Node.js can't create certificates, so this writes the few fields of X.509 version 1 (RFC 5280,
 * 4.1).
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

function utcTime(text: string): Buffer {
  return der(0x17, Buffer.from(text));
}

/** An ASN.1 value of up to 65,535 bytes. */
function der(tag: number, ...parts: readonly Uint8Array[]): Buffer {
  const content = Buffer.concat(parts);
  const { length } = content;
  const size =
    length < 128 ? [length] : length < 256 ? [0x81, length] : [0x82, length >> 8, length];
  return Buffer.concat([Buffer.from([tag, ...size]), content]);
}
