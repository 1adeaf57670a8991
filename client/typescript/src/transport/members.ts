/** The endpoints that a client knows, and the order in which it tries them. */

import { now } from "../clock.js";
import type { ResponseOf } from "../messages.js";
import { type Endpoint, isSecure, parseEndpoint } from "../settings/values.js";

export class Members {
  /** The endpoint that is in use, or is tried next. */
  current: Endpoint;
  known: Endpoint[];
  hasSeveralSites = false;
  private sites = new Map<Endpoint, string>();
  private ownSites = new Set<string>();
  /** Endpoints that have failed since the last successful call. */
  private readonly failed = new Set<Endpoint>();
  /** The time of each endpoint's last successful call. An endpoint that was never tried is missing. */
  private readonly succeededAt = new Map<Endpoint, number>();

  constructor(readonly given: readonly Endpoint[]) {
    this.known = [...given];
    this.current = given[0]!;
  }

  noteSuccess(endpoint: Endpoint): void {
    this.succeededAt.set(endpoint, now());
    this.failed.clear();
  }

  /** Moves to the next endpoint, at the own site if possible. */
  moveOn({ wasReached }: { wasReached: boolean }): void {
    const left = this.current;
    this.failed.add(left);
    if (!this.succeededAt.has(left)) this.succeededAt.set(left, 0);

    const position = this.known.indexOf(left);
    let others = [...this.known.slice(position + 1), ...this.known.slice(0, Math.max(position, 0))];
    if (others.every((endpoint) => this.failed.has(endpoint))) this.failed.clear();
    // Behind a load balancer or a tunnel, no discovered address may be reachable.
    if (!wasReached && !this.given.includes(left)) others = others.filter((other) => this.given.includes(other));
    this.current = others.toSorted((a, b) => this.compare(a, b))[0] ?? left;
  }

  /** Returns true if another site may take over at a given endpoint, while the member in use goes on serving. */
  mayMissFailover(): boolean {
    const isElsewhere = (other: Endpoint) =>
      !this.sites.has(other) || this.sites.get(other) !== this.sites.get(this.current);
    return this.hasSeveralSites && this.given.some((other) => other !== this.current && isElsewhere(other));
  }

  /** Returns the endpoints of the own site, if a member of another site is in use. */
  nearer(): Endpoint[] {
    return this.isFar(this.current) ? this.known.filter((endpoint) => !this.isFar(endpoint)) : [];
  }

  learn({ header, members = [] }: ResponseOf<"Cluster/ListMembers">): void {
    this.sites = new Map();
    for (const { client_urls: urls = [], site = "" } of members) {
      for (const endpoint of urls.flatMap((url) => this.usableEndpoint(url) ?? [])) this.sites.set(endpoint, site);
    }

    const givenSites = this.given.flatMap((endpoint) => this.sites.get(endpoint) ?? []);
    if (givenSites.length > 0) {
      this.ownSites = new Set(givenSites);
    } else if (![...this.sites.values()].some((site) => this.ownSites.has(site))) {
      // A load balancer or another name has led to this member.
      this.ownSites = new Set([members.find(({ id }) => id === header?.member_id)?.site ?? ""]);
    }
    this.known = [...new Set([...this.given, ...this.sites.keys(), this.current])];
  }

  forgetDiscovered(): void {
    this.known = [...this.given];
    this.hasSeveralSites = false;
    this.sites.clear();
    this.ownSites.clear();
  }

  private isFar(endpoint: Endpoint): boolean {
    const site = this.sites.get(endpoint);
    return site !== undefined && !this.ownSites.has(site);
  }

  private compare(a: Endpoint, b: Endpoint): number {
    // The latest success wins. In plain rotation, a busy cluster would send the client back to a member that is cut off
    // at every other slow response.
    const succeededAt = (endpoint: Endpoint) => this.succeededAt.get(endpoint) ?? Number.MAX_VALUE;
    return (
      Number(this.failed.has(a)) - Number(this.failed.has(b)) ||
      Number(this.isFar(a)) - Number(this.isFar(b)) ||
      succeededAt(b) - succeededAt(a)
    );
  }

  private usableEndpoint(url: string): Endpoint | undefined {
    // Passwords and tokens go to these endpoints, too.
    const needsTls = this.given.every(isSecure);
    try {
      const endpoint = parseEndpoint(url, needsTls ? "https" : "http");
      return isSecure(endpoint) || !needsTls ? endpoint : undefined;
    } catch {
      return undefined;
    }
  }
}
