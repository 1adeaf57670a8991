/** The command line's settings file. Its errors name the setting, and never quote a value, which may be a secret. */

import { homedir } from "node:os";
import { dirname, resolve } from "node:path";

import { parse, TomlError } from "smol-toml";

import { InvalidError, messageOf } from "../errors.js";
import { type ClusterOptions, variable } from "./options.js";
import { endpointsOf, parseEndpoint, parseLineage, readText, splitEndpoints, splitUser } from "./values.js";

type Table = Record<string, unknown>;

const PATHS = ["cacert", "cert", "cert-key", "password-file", "token-file"];
const TEXTS = ["user", "password", "auth-jwt-token", "lineage"];
const INSECURE = "insecure-skip-tls-verify";
const NEEDS = { cert: "cert-key", "cert-key": "cert", password: "user", "password-file": "user" };
const EXCLUSIVE_GROUPS = [
  ["password", "password-file"],
  ["user", "token-file", "auth-jwt-token"],
];

/** Returns the file's cluster that is meant, or nothing if the endpoints are those of another one. */
export function clusterInFile(path: string, endpoints?: string[], context?: string): ClusterOptions | undefined {
  const text = readText(path, "settings file");
  try {
    return chooseContext(parse(text), dirname(resolve(path)), endpoints, context);
  } catch (error) {
    // The parser's own message quotes the line.
    const notToml = 'this is not TOML; write each setting once, as NAME = "TEXT"';
    throw new InvalidError(
      `${path}: ${error instanceof TomlError ? `line ${error.line}: ${notToml}` : messageOf(error)}`,
    );
  }
}

function chooseContext(
  file: Table,
  folder: string,
  endpoints?: string[],
  context?: string,
): ClusterOptions | undefined {
  const { contexts: sections = {}, context: defaultName = "", ...outside } = file;
  if (!isTable(sections) || !Object.values(sections).every(isTable) || typeof defaultName !== "string") {
    throw new InvalidError('begin each context with a line [contexts.NAME], and name the default as context = "NAME"');
  }
  const unnamed = Object.keys(outside).length > 0 ? parseCluster(outside, folder) : undefined;
  if (defaultName && unnamed) {
    throw new InvalidError("with a default context, the settings outside of [contexts.NAME] would never be used");
  }

  const contexts = new Map(
    Object.entries(sections).map(([name, table]) => [name, parseCluster(table as Table, folder)]),
  );
  const choices = contexts.size > 0 ? `choose one of: ${[...contexts.keys()].join(", ")}` : "add a [contexts.NAME]";
  const name = context || variable("CONTEXT")?.trim() || defaultName;
  const chosen = name ? contexts.get(name) : unnamed;
  if (name && !chosen) throw new InvalidError(`there is no context "${name}"; ${choices}`);
  if (!chosen && !endpoints && contexts.size > 0) {
    throw new InvalidError(`no context is the default; in the option context or in OARLOCK_CONTEXT, ${choices}`);
  }

  const cluster = chosen && narrow(chosen, endpoints);
  if (cluster) return cluster;
  if (context) throw new InvalidError(`the context "${context}" lacks an address in endpoints or OARLOCK_ENDPOINTS`);
  const fitting = [...contexts.values()].flatMap((other) => narrow(other, endpoints) ?? []);
  return fitting.length === 1 ? fitting[0] : undefined;
}

/** Returns a cluster of the file with only these endpoints, or nothing if one is not among its own. */
function narrow(cluster: ClusterOptions, endpoints?: string[]): ClusterOptions | undefined {
  if (!endpoints) return cluster;
  // With another scheme it is another endpoint: a password that is meant for TLS must not be sent without it.
  const meanings = endpoints.map((word) => [parseEndpoint(word, "http"), parseEndpoint(word, "https")]);
  const matches = meanings.flatMap((urls) => endpointsOf(cluster).find((listed) => urls.includes(listed)) ?? []);
  return matches.length === endpoints.length ? { ...cluster, endpoints: matches } : undefined;
}

function parseCluster(table: Table, folder: string): ClusterOptions {
  const values = new Map(Object.entries(table).map(([key, value]) => [key.replaceAll("_", "-"), value]));
  if (values.size < Object.keys(table).length) throw new InvalidError("a setting is given twice, with - and with _");
  values.forEach(checkValue);
  for (const [name, other] of Object.entries(NEEDS)) {
    if (values.get(name) && !values.get(other)) throw new InvalidError(`${name} needs ${other}, too`);
  }
  for (const group of EXCLUSIVE_GROUPS) {
    const present = group.filter((name) => values.get(name));
    if (present.length > 1) throw new InvalidError(`${present.join(" and ")} exclude each other`);
  }

  // An empty text counts as missing, as with variables.
  const text = (name: string) => (values.get(name) as string | undefined) || undefined;
  const path = (name: string) => text(name) && resolve(folder, text(name)!.replace(/^~(?=\/)/, homedir()));
  const { user, password } = splitUser(text("user"));
  return {
    endpoints: values.get("endpoints") as string | string[] | undefined,
    lineage: parseLineage(text("lineage")),
    caFile: path("cacert"),
    certFile: path("cert"),
    keyFile: path("cert-key"),
    insecureSkipTlsVerify: values.get(INSECURE) === true,
    user,
    password: password ?? text("password"),
    passwordFile: password ? undefined : path("password-file"),
    loginToken: text("auth-jwt-token"),
    tokenFile: path("token-file"),
  };
}

function checkValue(value: unknown, name: string): void {
  if (name === "endpoints") {
    const words = [value].flat();
    if (!words.every((word) => typeof word === "string") || splitEndpoints(words).length === 0) {
      throw new InvalidError('endpoints must be http:// or https:// URLs, such as ["https://10.0.0.1:2379"]');
    }
  } else if (name === INSECURE) {
    if (typeof value !== "boolean") throw new InvalidError(`${name} must be true or false, without quotes`);
  } else if (name === "context") {
    throw new InvalidError("context must come before the first [contexts.NAME]");
  } else if (![...PATHS, ...TEXTS].includes(name)) {
    throw new InvalidError(
      `unknown setting "${name}"; the settings are ${["endpoints", ...PATHS, ...TEXTS, INSECURE].join(", ")}`,
    );
  } else if (typeof value !== "string") {
    throw new InvalidError(`${name} must be a string in quotes`);
  }
}

function isTable(value: unknown): value is Table {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}
