/** The options of a client. */

import type { Logger } from "../log.js";

/** The way to one cluster, as far as options, variables or a settings file give it. */
export interface ClusterOptions {
  /** The members' addresses, such as `["10.0.0.1:2379"]` or `"https://a:2379,https://b:2379"`. */
  endpoints?: string | readonly string[];
  /** The cluster's identity. Set it in production, or the client follows a new cluster at the same addresses. */
  lineage?: string;
  /** The file with the certificate of the members' CA. Files are read again for each new connection or login. */
  caFile?: string;
  /** The file with the client's certificate. */
  certFile?: string;
  /** The file with the unencrypted key of the client's certificate. */
  keyFile?: string;
  /** Accepts any certificate of a member. Only for experiments. */
  insecureSkipTlsVerify?: boolean;
  /** The name for the login. It needs `password` or `passwordFile`. */
  user?: string;
  /** The user's password. */
  password?: string;
  /** The file with the user's password. */
  passwordFile?: string;
  /** A token for the login, such as a JSON web token. */
  loginToken?: string;
  /** The file with such a token. It is read again when the cluster refuses the token. */
  tokenFile?: string;
}

/**
 * The options of `new Client`.
 *
 * Without `endpoints`, the client reads `OARLOCK_ENDPOINTS` and the command line's other variables.
 */
export interface ClientOptions extends ClusterOptions {
  /** The command line's settings file. By default `OARLOCK_CONFIG`; without that, the client reads no file. */
  configFile?: string;
  /** The cluster in the settings file. By default `OARLOCK_CONTEXT`, or the file's default. */
  context?: string;
  /** The time until a dead client loses its locks. By default 10,000. */
  sessionTimeoutMs?: number;
  /** The limit for a call with its retries. By default 10,000. */
  timeoutMs?: number;
  /** If false, the client uses only the given endpoints, and not the addresses that the members advertise. */
  discover?: boolean;
  /** Receives warnings. By default they go to `console.warn`. */
  logger?: Logger;
  /** Is called when the client follows a change of its cluster, after which writes may be lost. */
  onClusterChange?: (change: ClusterChange) => void;
}

/** A change of the client's cluster. */
export interface ClusterChange {
  /** Another site has taken over, the cluster was restored from a backup, or a new cluster has its addresses. */
  readonly kind: "failover" | "recovery" | "replacement";
  /** The member that the client uses now. */
  readonly endpoint: string;
  /** The identity of the cluster's data. */
  readonly lineage: string;
}

export function variable(name: string): string | undefined {
  const value = process.env[`OARLOCK_${name}`];
  return value?.trim() ? value : undefined;
}
