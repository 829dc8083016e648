/**
 * TLS settings.
 *
 * Node.js ignores revocation lists in `ca`, and with its option `crl` it refuses every chain that lacks a
 * list for one issuer. So the lists are read here. They are trusted like the CAs beside them.
 */

import { X509Certificate } from "node:crypto";
import {
  checkServerIdentity,
  type ConnectionOptions,
  createSecureContext,
  type DetailedPeerCertificate,
} from "node:tls";
import { checkFields } from "./checks.js";
import { invalid } from "./errors.js";
import type { ClientOptions } from "./transport.js";

const [INTEGER, SEQUENCE] = [0x02, 0x30];

export function parseTls(tls: NonNullable<ClientOptions["tls"]>): ConnectionOptions {
  checkFields("tls", tls, ["ca", "cert", "key"]);
  if (!tls.cert !== !tls.key) throw invalid("tls.cert and tls.key must be given together");
  try {
    // Node.js would silently ignore a CA that is no certificate, such as a path.
    if (tls.ca !== undefined) new X509Certificate(tls.ca);
    const lists = String(tls.ca).match(/(?<=-----BEGIN X509 CRL-----)[^-]*/g) ?? [];
    const revoked = new Set(lists.flatMap((list) => revokedBy(Buffer.from(list, "base64"))));
    return {
      secureContext: createSecureContext(tls),
      checkServerIdentity: (host, leaf) =>
        checkServerIdentity(host, leaf) ?? checkChain(leaf as DetailedPeerCertificate, revoked),
    };
  } catch (error) {
    throw invalid(`tls requires the contents of matching PEM files (${(error as NodeJS.ErrnoException).code})`);
  }
}

function checkChain(leaf: DetailedPeerCertificate, revoked: Set<string>): Error | undefined {
  if (revoked.size === 0) return undefined;
  const chain = new Set([leaf]);
  for (const { raw, issuerCertificate } of chain) {
    const fields = signedPart(raw);
    if (revoked.has(nameOf(children(fields, SEQUENCE)[1], fields))) {
      return Object.assign(new Error("its certificate was revoked"), { code: "CERT_REVOKED" });
    }
    if (issuerCertificate) chain.add(issuerCertificate);
  }
  return undefined;
}

/** RFC 5280, 5.1. */
function revokedBy(list: Buffer): string[] {
  const [, issuer, entries] = children(signedPart(list), SEQUENCE);
  return children(entries, SEQUENCE).map((entry) => nameOf(issuer, entry));
}

/** An issuer and the serial number among `fields` identify a certificate. */
function nameOf(issuer: Buffer | undefined, fields: Buffer | undefined): string {
  return `${issuer?.toString("hex")}/${children(fields, INTEGER)[0]?.toString("hex")}`;
}

function signedPart(der: Buffer): Buffer | undefined {
  return children(children(der, SEQUENCE)[0], SEQUENCE)[0];
}

/** The contents of the DER values with this tag. */
function children(der: Buffer | undefined, tag: number): Buffer[] {
  const found = [];
  while (der?.length) {
    const first = der.readUInt8(1);
    const start = first < 0x80 ? 2 : 2 + first - 0x80;
    const end = start + (first < 0x80 ? first : der.readUIntBE(2, start - 2));
    if (end > der.length) throw Object.assign(new Error(), { code: "a revocation list is cut off" });
    if (der[0] === tag) found.push(der.subarray(start, end));
    der = der.subarray(end);
  }
  return found;
}
