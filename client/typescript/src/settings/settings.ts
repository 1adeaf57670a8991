/** The checked settings of a client: its options, completed from the variables and then from the settings file. */

import { devNull } from "node:os";
import { createSecureContext, type SecureContext } from "node:tls";

import { InvalidError, messageOf } from "../errors.js";
import { Log } from "../log.js";
import { duration, encodeDuration } from "../wire.js";
import { type ClientOptions, type ClusterOptions, variable } from "./options.js";
import { clusterInFile } from "./settings-file.js";
import { type Endpoint, endpointsOf, isSecure, parseLineage, parseToken, readText } from "./values.js";
import { splitEndpoints, splitUser } from "./values.js";

export interface Settings extends ClusterOptions, Pick<ClientOptions, "onClusterChange"> {
  endpoints: readonly Endpoint[];
  sessionTimeoutMs: number;
  timeoutMs: number;
  /** True if the program has set no timeout, so that calls on the session may outlast the pause after a failover. */
  isTimeoutDefault: boolean;
  discover: boolean;
  log: Log;
}

type TlsOptions = Pick<ClusterOptions, "caFile" | "certFile" | "keyFile" | "insecureSkipTlsVerify">;
type LoginOptions = Pick<ClusterOptions, "user" | "password" | "passwordFile" | "loginToken" | "tokenFile">;

const DEFAULT_TIMEOUT_MS = 10_000;
const OPTION_TYPES: Record<keyof ClientOptions, string[]> = {
  endpoints: ["string", "object"],
  lineage: ["string"],
  caFile: ["string"],
  certFile: ["string"],
  keyFile: ["string"],
  insecureSkipTlsVerify: ["boolean"],
  user: ["string"],
  password: ["string"],
  passwordFile: ["string"],
  loginToken: ["string"],
  tokenFile: ["string"],
  configFile: ["string"],
  context: ["string"],
  sessionTimeoutMs: ["number"],
  timeoutMs: ["number"],
  discover: ["boolean"],
  logger: ["object", "function"],
  onClusterChange: ["function"],
};

export function resolveSettings(options: ClientOptions): Settings {
  checkTypes(options);
  const log = new Log(options.logger);
  const cluster = chooseCluster(options, log);
  checkLogin(cluster);
  if (Boolean(cluster.certFile) !== Boolean(cluster.keyFile)) {
    throw new InvalidError("a client certificate needs both certFile and keyFile (OARLOCK_CERT and OARLOCK_CERT_KEY)");
  }

  const endpoints = endpointsOf(cluster);
  if (endpoints.length === 0) throw new InvalidError("endpoints is empty; leave it out to use OARLOCK_ENDPOINTS");
  if (endpoints.some(isSecure)) loadTls(cluster);

  const { sessionTimeoutMs = DEFAULT_TIMEOUT_MS, timeoutMs = DEFAULT_TIMEOUT_MS } = options;
  return {
    ...cluster,
    endpoints,
    lineage: parseLineage(cluster.lineage),
    sessionTimeoutMs: Number(encodeDuration("sessionTimeoutMs", duration("sessionTimeoutMs", sessionTimeoutMs, 1))),
    timeoutMs: duration("timeoutMs", timeoutMs, 1),
    isTimeoutDefault: options.timeoutMs === undefined,
    discover: options.discover ?? true,
    log,
    onClusterChange: options.onClusterChange,
  };
}

export function loadTls({ caFile, certFile, keyFile }: TlsOptions): SecureContext {
  const ca = caFile && readText(caFile, "CA file");
  // Node accepts any text, and would then distrust every member.
  if (caFile && !ca?.includes("CERTIFICATE-----")) throw new InvalidError(`${caFile} has no certificate in PEM format`);
  const cert = certFile && readText(certFile, "certificate file");
  const key = keyFile && readText(keyFile, "key file");
  try {
    return createSecureContext({ ca, cert, key });
  } catch (error) {
    const files = `the certificate in ${certFile} and the unencrypted key in ${keyFile}`;
    throw new InvalidError(`${files} cannot be used: ${messageOf(error)}`);
  }
}

/** Protects programs in JavaScript: a misspelled `endpoints` would otherwise lead to another cluster. */
function checkTypes(options: ClientOptions): void {
  if (typeof options !== "object" || Array.isArray(options)) {
    throw new InvalidError('the client takes an object, such as { endpoints: "10.0.0.1:2379" }');
  }
  for (const [name, value] of Object.entries(options)) {
    const types = OPTION_TYPES[name as keyof ClientOptions] as string[] | undefined;
    if (!types)
      throw new InvalidError(`unknown option ${name}; the options are ${Object.keys(OPTION_TYPES).join(", ")}`);
    if (value !== undefined && !types.includes(typeof value)) {
      throw new InvalidError(`the option ${name} must be of the type ${types.join(" or ")}, not ${typeof value}`);
    }
  }
}

function checkLogin({ user, password, passwordFile, loginToken, tokenFile }: LoginOptions): void {
  if ([user, loginToken, tokenFile].filter(Boolean).length > 1) {
    const variables = "OARLOCK_USER, OARLOCK_AUTH_JWT_TOKEN and OARLOCK_TOKEN_FILE";
    throw new InvalidError(`give only one of user, loginToken and tokenFile (${variables})`);
  }
  const passwords = [password, passwordFile].filter(Boolean).length;
  if (user && passwords !== 1) {
    const variables = "OARLOCK_PASSWORD or OARLOCK_PASSWORD_FILE";
    throw new InvalidError(`user takes only a name, and needs either password or passwordFile (${variables})`);
  }
  if (passwords > 0 && !user) throw new InvalidError("a password needs a user");
  if (loginToken) parseToken(loginToken);
}

function chooseCluster(options: ClientOptions, log: Log): ClusterOptions {
  // The variables belong to the cluster in OARLOCK_ENDPOINTS, so no password goes to other endpoints.
  const variables = options.endpoints === undefined ? clusterInVariables() : {};
  const given = merge(options, variables);

  const path = options.configFile || variable("CONFIG");
  if (!path || path === devNull) {
    if (!options.context) return given;
    throw new InvalidError(`there is no context "${options.context}": neither configFile nor OARLOCK_CONFIG is set`);
  }

  const endpoints = given.endpoints === undefined ? undefined : splitEndpoints(given.endpoints);
  const listed = clusterInFile(path, endpoints, options.context);
  if (!listed) {
    if (options.configFile) log.warn(`${path} is not used, because the endpoints are those of another cluster`);
    return given;
  }
  // A password in a variable also counts for the file's user.
  const file = listed.user
    ? merge({ password: variables.password, passwordFile: variables.passwordFile }, listed)
    : listed;
  return { ...merge(given, file), endpoints: listed.endpoints };
}

function clusterInVariables(): ClusterOptions {
  const { user, password } = splitUser(variable("USER"));
  const insecure = variable("INSECURE_SKIP_TLS_VERIFY")?.trim().toLowerCase() ?? "no";
  return {
    endpoints: variable("ENDPOINTS"),
    lineage: variable("LINEAGE"),
    caFile: variable("CACERT"),
    certFile: variable("CERT"),
    keyFile: variable("CERT_KEY"),
    insecureSkipTlsVerify: !["0", "f", "false", "n", "no", "off"].includes(insecure),
    user,
    password: password ?? variable("PASSWORD"),
    passwordFile: password ? undefined : variable("PASSWORD_FILE"),
    loginToken: variable("AUTH_JWT_TOKEN"),
    tokenFile: variable("TOKEN_FILE"),
  };
}

/** Completes settings from a source of lower rank. A certificate and a login each come from one source. */
function merge(given: ClusterOptions, lower: ClusterOptions): ClusterOptions {
  const { certFile, keyFile } = given.certFile || given.keyFile ? given : lower;
  const { user, password, passwordFile, loginToken, tokenFile } = mergeLogin(given, lower);
  return {
    endpoints: given.endpoints ?? lower.endpoints,
    lineage: given.lineage || lower.lineage,
    caFile: given.caFile || lower.caFile,
    insecureSkipTlsVerify: given.insecureSkipTlsVerify || (lower.insecureSkipTlsVerify && !given.caFile),
    ...{ certFile, keyFile, user, password, passwordFile, loginToken, tokenFile },
  };
}

function mergeLogin(given: LoginOptions, lower: LoginOptions): LoginOptions {
  const isOtherUser = given.user && lower.user && given.user !== lower.user;
  if (given.loginToken || given.tokenFile || isOtherUser) return given;
  if (given.password || given.passwordFile) return { ...given, user: given.user || lower.user };
  if (given.user) return { user: given.user, password: lower.password, passwordFile: lower.passwordFile };
  // The command line ignores a password without a user, too.
  return lower.user ? lower : { loginToken: lower.loginToken, tokenFile: lower.tokenFile };
}
