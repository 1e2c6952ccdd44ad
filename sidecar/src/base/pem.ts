import { X509Certificate } from "node:crypto";

/**
 * Throws unless a PEM text has at least one certificate, and all of them can be parsed. Node's TLS
 * would silently ignore a broken one. `name` stands for the text in the error's message.
 */
export function checkCertificates(pem: string, name = "it"): void {
  const found = pem.match(/-----BEGIN CERTIFICATE-----[^-]*-----END CERTIFICATE-----/g) ?? [];
  if (!pem.includes("-----BEGIN CERTIFICATE-----")) {
    throw new Error(`${name} has no PEM certificate`);
  }
  if (found.length !== pem.split("-----BEGIN CERTIFICATE-----").length - 1) {
    throw new Error(`a certificate in ${name} is incomplete`);
  }
  // The constructor throws if it can't parse the certificate.
  for (const each of found) void new X509Certificate(each);
}
