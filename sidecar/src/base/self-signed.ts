// oxlint-disable-next-line import/no-unassigned-import -- @peculiar/x509 needs it to be loaded first
import "reflect-metadata";
import { KeyObject, subtle } from "node:crypto";
import { X509CertificateGenerator } from "@peculiar/x509";

/** A PEM certificate and its key. */
export interface SelfSigned {
  readonly cert: string;
  readonly key: string;
}

const ALGORITHM = { name: "ECDSA", namedCurve: "P-256", hash: "SHA-256" };

/**
 * Creates a new key and a self-signed certificate, for clients that need no CA: the kubelet doesn't
 * verify certificates, and other members compare the fingerprint.
 */
export async function selfSigned(): Promise<SelfSigned> {
  const keys = await subtle.generateKey(ALGORITHM, true, ["sign", "verify"]);
  const certificate = await X509CertificateGenerator.createSelfSigned({
    keys,
    signingAlgorithm: ALGORITHM,
    notBefore: new Date("2000-01-01"),
    notAfter: new Date("2049-12-31"),
  });
  return {
    cert: `${certificate.toString("pem")}\n`,
    key: KeyObject.from(keys.privateKey).export({ type: "pkcs8", format: "pem" }).toString(),
  };
}
