/**
 * The fields of the server's JSON that the client reads. The schemas in `proto/oarlock/v1` explain them.
 *
 * Bytes are base64, 64-bit numbers are strings, and fields with their default value are missing.
 */

export interface Header {
  cluster_id?: string;
  member_id?: string;
  revision?: string;
  several_sites?: boolean;
  log_time_ms?: string;
}

export interface Message {
  header?: Header;
  /** Taken from the response's HTTP headers. */
  metadata?: { tokenLifetimeMs: number; isKeyReused: boolean };
}

export interface ErrorDetails {
  code?: string;
  certainty?: string;
  message?: string;
  object?: { reason?: string; token?: string };
  pool?: { reason?: string };
  log_time_ms?: string;
  needs_login?: boolean;
}

export interface KeyValue {
  key?: string;
  value?: string;
  create_revision?: string;
  mod_revision?: string;
  version?: string;
  owner?: string;
}

export interface OpResult {
  range?: { records?: KeyValue[] };
  delete?: { deleted?: string };
  updated_value?: string;
}

export interface WatchEvent {
  kind?: "DELETE";
  record: KeyValue;
  previous?: KeyValue;
}

export interface WatchFrame {
  created?: { next_revision?: string };
  events?: { events?: WatchEvent[]; through_revision?: string };
  progress?: { through_revision?: string };
  resync?: { revision?: string; records?: KeyValue[]; last?: boolean };
  cancelled?: { error?: ErrorDetails };
}

export interface ClaimState {
  name?: string;
  request?: string;
  token?: string;
  lost?: string;
}

export interface ShardState {
  shard?: string;
  preparing?: boolean;
  owned_epoch?: string;
  draining_epoch?: string;
  lost?: string;
}

export interface RouteMember {
  instance?: string;
  address?: string;
  zone?: string;
}

export interface ShardRoute {
  shard?: string;
  instance?: string;
  epoch?: string;
}

export interface RouteTable {
  slots?: number;
  members?: RouteMember[];
  shards?: ShardRoute[];
}

export interface RouteChange {
  member?: RouteMember;
  member_gone?: string;
  shard?: ShardRoute;
  shard_gone?: string;
  owner?: ShardRoute;
  pool_gone?: boolean;
}

export interface LockHolder {
  claim: object;
  metadata?: string;
  state: { holding: { token: string } };
}

interface Bodies {
  "Auth/Login": { token?: string };
  "Cluster/ListMembers": { members?: { id?: string; site?: string; client_urls?: string[] }[] };
  "Departures/Depart": { finished?: boolean };
  "Features/Get": { release_level?: number };
  "Identity/Identify": {
    lineage?: string;
    origin?: string;
    timeline?: string;
    cluster_id?: string;
    revision?: string;
    has_leader?: boolean;
    members?: number;
  };
  "Jobs/Begin": { decision?: "RUN" | "DONE" | "EXHAUSTED" | "NOT_DONE"; attempt?: number };
  "Kv/CheckToken": { current?: boolean };
  "Kv/Delete": { deleted?: string };
  "Kv/Range": { records?: KeyValue[]; count?: string };
  "Kv/RangeStream": { records?: KeyValue[]; more?: boolean };
  "Kv/Txn": { result?: { succeeded?: boolean; results?: OpResult[] } };
  "Leaders/FollowLeader": { leaders?: { token?: string; value?: string }[] };
  "Locks/Acquire": { result?: { granted?: { token: string }; queued?: { ticket: string } } };
  "Locks/Describe": { described?: { holders?: LockHolder[] } };
  "Locks/FollowSession": { whole?: boolean; claims?: ClaimState[] };
  "Pools/FollowMember": { whole?: boolean; is_member?: boolean; shards?: ShardState[] };
  "Pools/Route": { table?: RouteTable; changes?: { founded?: RouteTable; changes?: RouteChange[] } };
  "Queues/Claim": {
    item?: { id: string; payload?: string; attempt: number; token: string; claim_key: string };
    contended?: boolean;
  };
  "Queues/Put": { id?: string };
  "Queues/Wait": { ready?: boolean };
  "Registry/Register": { status?: "REGISTERED" | "REPLACED" | "DEREGISTERED"; state?: string };
  "Sessions/KeepAlive": { valid_for_ms?: string };
  "Sessions/Open": { session: string; secret: string; timeout_ms: string };
  "Sites/WaitUntilCovered": { coverage?: string };
  "Watch/Watch": { frame?: WatchFrame; refused?: ErrorDetails };
}

/** A method of the API, as `SERVICE/METHOD`. */
export type Method = `${string}/${string}`;

/** The response of a method, or one message of its stream. */
export type ResponseOf<M extends Method> = M extends keyof Bodies ? Bodies[M] & Message : Message;
