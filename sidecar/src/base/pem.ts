import { X509Certificate } from "node:crypto";

/**
 * Validates the certificates in a PEM text. Throws unless the text has certificates and all are
 * whole. Node's TLS ignores the others.
 */
export function checkCertificates(pem: string, name = "it"): void {
  const found = pem.match(/-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----/g) ?? [];
  if (!pem.includes("-----BEGIN CERTIFICATE-----"))
    throw new Error(`${name} has no PEM certificate`);
  if (found.length !== pem.split("-----BEGIN CERTIFICATE-----").length - 1)
    throw new Error(`a certificate in ${name} is incomplete`);
  for (const each of found) void new X509Certificate(each);
}
