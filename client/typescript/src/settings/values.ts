/** Parsers of single settings. Their errors never quote a secret. */

import { readFileSync } from "node:fs";

import { InvalidError, messageOf } from "../errors.js";
import type { ClusterOptions } from "./options.js";

/** A member's URL in its canonical form, `SCHEME://HOST:PORT`, so that equal endpoints are equal strings. */
export type Endpoint = string;

export const DEFAULT_ENDPOINT = "127.0.0.1:2379";
const ENDPOINT = /^(?:(https?):\/\/)?(\[[0-9a-f:.]+\]|[\w.-]+)(?::(\d{1,5}))?\/*$/;

export function parseEndpoint(text: string, defaultScheme: string): Endpoint {
  const [, scheme, host, digits] = ENDPOINT.exec(text.toLowerCase()) ?? [];
  const defaultPort = scheme ? { http: 80, https: 443 }[scheme] : 2379;
  const port = Number(digits ?? defaultPort);
  const endpoint = `${scheme ?? defaultScheme}://${host}:${port}`;
  if (!host || port === 0 || !URL.canParse(endpoint)) {
    throw new InvalidError(
      `endpoint "${text}" is not an address such as 10.0.0.1:2379, [::1]:2379 or https://host:2379`,
    );
  }
  return endpoint;
}

export function isSecure(endpoint: Endpoint): boolean {
  return endpoint.startsWith("https:");
}

export function splitEndpoints(endpoints: string | readonly string[]): string[] {
  const text = [endpoints].flat().join(" ");
  // This comes before the split: a password may contain a comma, and a later error would show its first part.
  if (text.includes("@"))
    throw new InvalidError("an endpoint cannot contain a login; use the options user and password");
  return text.split(/[\s,]+/).filter(Boolean);
}

/** Returns the distinct endpoints of a cluster. Those without a scheme get TLS if any of its settings is there. */
export function endpointsOf(cluster: ClusterOptions): Endpoint[] {
  const hasTls = cluster.caFile || cluster.certFile || cluster.keyFile || cluster.insecureSkipTlsVerify;
  const words = splitEndpoints(cluster.endpoints ?? DEFAULT_ENDPOINT);
  return [...new Set(words.map((word) => parseEndpoint(word, hasTls ? "https" : "http")))];
}

export function parseLineage(text?: string): string | undefined {
  if (text && !/^[0-9a-f]{32}$/i.test(text.trim())) {
    throw new InvalidError("lineage must have 32 hexadecimal digits, as `oarlock status -o json` shows it");
  }
  return text?.trim().toLowerCase() || undefined;
}

/** Splits `NAME:PASSWORD`, as the command line accepts it for a user. */
export function splitUser(text = ""): { user?: string; password?: string } {
  const [user, ...rest] = text.split(":");
  return { user: user || undefined, password: rest.join(":") || undefined };
}

export function parseToken(text: string): string {
  const token = text.trim().replace(/^Bearer /, "");
  if (!/^[!-~]+$/.test(token)) throw new InvalidError("the login token is empty, or has characters that no token has");
  return token;
}

export function readText(path: string, description: string): string {
  try {
    return readFileSync(path, "utf8").replace(/^\ufeff/, "");
  } catch (error) {
    throw new InvalidError(`the ${description} cannot be read: ${messageOf(error)}`);
  }
}

export function readSecret(path: string, description: string): string {
  const text = readText(path, description).replace(/[\r\n]+$/, "");
  if (!text) throw new InvalidError(`the ${description} ${path} is empty`);
  return text;
}
