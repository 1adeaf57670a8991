/** Records of service discovery: one key with JSON for each instance of a service. */

import { invalidArgument } from "../errors.js";
import type { Entry } from "../keys/entry.js";

/** The health of an instance. Only `passing` and `warning` instances get new work. */
export type InstanceHealth = "passing" | "warning" | "draining" | "critical";

/** The description of an instance that you register. */
export interface InstanceOptions {
  /** An IP address or a host name that others can reach. */
  address: string;
  /** The main port. */
  port: number;
  /** Further ports by name, such as `metrics`. */
  ports?: Readonly<Record<string, number>>;
  /** The failure domain, such as a rack or an availability zone. */
  zone?: string;
  /** The share of the load, relative to other instances. By default 100. */
  weight?: number;
  /** Words by which callers choose instances. */
  tags?: readonly string[];
  /** Any other facts. */
  metadata?: Readonly<Record<string, string>>;
  /** By default `passing`. */
  health?: InstanceHealth;
  /** An explanation of the health, for operators. */
  healthReason?: string;
}

/** A registered instance of a service. */
export interface Instance extends Readonly<Required<InstanceOptions>> {
  /** Its name within the service. */
  readonly name: string;
  /** Address and port as in a URL, such as `10.0.0.7:80` or `[::1]:80`. */
  readonly authority: string;
}

const NAME = /^[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?$/;
const HEALTHS = ["passing", "warning", "draining", "critical"];
const DEFAULTS = { port: 0, ports: {}, zone: "", weight: 100, tags: [], metadata: {}, health: "passing" };

export function isUsable({ health = "passing" }: InstanceOptions): boolean {
  return health === "passing" || health === "warning";
}

export function servicePrefix(service: string): string {
  if (NAME.test(service)) return `/oarlock/services/${service}/`;
  throw invalidArgument(
    `service is "${service}"; it must have 1 to 63 of a-z, 0-9 and hyphens, with no hyphen at either end`,
  );
}

/** Returns the record of an instance, which the server checks. */
export function encodeInstance({ healthReason, ...fields }: InstanceOptions): string {
  return JSON.stringify({ ...fields, health_reason: healthReason || undefined });
}

/** Returns nothing for a record that is no instance. Anybody may write any value below the registry's prefix. */
export function parseInstance(entry: Entry, prefix: string): Instance | undefined {
  let record: Record<string, unknown>;
  try {
    record = { ...DEFAULTS, ...(JSON.parse(entry.text) as object) };
  } catch {
    return undefined;
  }

  const name = entry.key.slice(prefix.length);
  const { address, port, ports, zone, weight, tags, metadata, health, health_reason: healthReason = "" } = record;
  const isValid =
    NAME.test(name) &&
    HEALTHS.includes(health as string) &&
    Array.isArray(tags) &&
    [ports, metadata].every((table) => typeof table === "object" && table !== null) &&
    [address, zone, healthReason, ...(tags as unknown[])].every((text) => typeof text === "string") &&
    [port, weight].every(Number.isInteger);
  if (!isValid) return undefined;

  const instance = { name, address, port, ports, zone, weight, tags, metadata, health, healthReason } as Omit<
    Instance,
    "authority"
  >;
  const host = instance.address.includes(":") ? `[${instance.address}]` : instance.address;
  return { ...instance, authority: `${host}:${instance.port}` };
}
