/** Keeps clients away from the cluster that the environment names, once `oarlock-client/testing` is imported. */

import { InvalidError } from "../errors.js";
import { type ClientOptions, variable } from "./options.js";
import type { Settings } from "./settings.js";
import { splitEndpoints } from "./values.js";

/** The endpoint while no test cluster runs. No DNS server resolves the domain `invalid`. */
export const NO_CLUSTER = "http://no-test-cluster.invalid:2379";

/** Has no endpoint outside of tests; otherwise that of the newest test cluster, or `NO_CLUSTER`. */
export const testTarget: { endpoint?: string } = {};

/** Also recognizes a program that passes `OARLOCK_ENDPOINTS` on, unless that names a test cluster already. */
export function isFromEnvironment({ endpoints }: ClientOptions): boolean {
  if (endpoints === undefined) return true;
  const isTestCluster = (testTarget.endpoint ?? NO_CLUSTER) !== NO_CLUSTER;
  return !isTestCluster && splitEndpoints(endpoints).join() === splitEndpoints(variable("ENDPOINTS") ?? "").join();
}

export function redirect(settings: Settings, endpoint: string): Settings {
  if (endpoint === NO_CLUSTER) {
    throw new InvalidError(
      "oarlock-client/testing is imported, so this client does not use the cluster that the environment names. " +
        "Call startCluster(), or give the client endpoints of its own",
    );
  }
  const { sessionTimeoutMs, timeoutMs, isTimeoutDefault, discover, log, onClusterChange } = settings;
  return { endpoints: [endpoint], sessionTimeoutMs, timeoutMs, isTimeoutDefault, discover, log, onClusterChange };
}
