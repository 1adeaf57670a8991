/**
 * The cluster to which a client is bound, and the rules for changing it. They use no clock and no network.
 *
 * `docs/internals/client-libraries.md` has the rules, and `tests/clients/binding_vectors.json` the cases that all
 * clients pass.
 */

import type { ResponseOf } from "../messages.js";
import type { ClusterChange } from "../settings/options.js";
import { toBigInt } from "../wire.js";

export type ChangeKind = ClusterChange["kind"];

export interface Identity {
  readonly lineage: string;
  readonly origin: bigint;
  readonly timeline: bigint;
  readonly clusterId: bigint;
  readonly revision: bigint;
  readonly hasLeader: boolean;
  readonly members: number;
}

export interface Answer {
  readonly identity: Identity;
  /** True if the endpoint is from the client's settings, and not discovered. */
  readonly isGiven: boolean;
}

/** Time for which the own cluster must fail before a client follows a recovery or a replacement. */
const OUTAGE_MS = 5000;

export function parseIdentity(response: ResponseOf<"Identity/Identify">): Identity {
  return {
    lineage: response.lineage ?? "",
    origin: toBigInt(response.origin),
    timeline: toBigInt(response.timeline),
    clusterId: toBigInt(response.cluster_id),
    revision: toBigInt(response.revision),
    hasLeader: response.has_leader ?? false,
    members: response.members ?? 0,
  };
}

export function describeIdentity({ lineage, origin, timeline }: Identity): string {
  return `lineage ${lineage || "none"}, origin ${origin.toString(16)}, timeline ${timeline}`;
}

/** A member that is behind may lack the lineage, and takes the cluster id for the origin. */
export function mayBeSameCluster(a: Identity, b: Identity): boolean {
  const mayHaveSameLineage = a.lineage === b.lineage || !a.lineage || !b.lineage;
  return mayHaveSameLineage && (a.origin === b.origin || a.clusterId === b.clusterId);
}

function isLater(seen: Identity, own: Identity): boolean {
  // Two groups that cannot hear each other may begin the same timeline, and then the higher cluster id wins.
  // Without a leader, a member with another id may only be on its way to the next timeline.
  const winsTie = seen.hasLeader && seen.clusterId > own.clusterId;
  return seen.timeline > own.timeline || (seen.timeline === own.timeline && winsTie);
}

export class ClusterBinding {
  own?: Identity;
  /** The first failure since a member of the own cluster has answered. */
  private silentSince = Infinity;
  /** The first failure since one has shown a leader. */
  private leaderlessSince = Infinity;

  constructor(
    private readonly givenCount: number,
    private readonly pinnedLineage?: string,
  ) {}

  /** While true, the client must ask again soon, or a much later failure would count as part of the same outage. */
  get isInOutage(): boolean {
    return this.leaderlessSince < Infinity;
  }

  noteFailure(time: number): void {
    if (!this.own) return;
    this.silentSince = Math.min(this.silentSince, time);
    this.leaderlessSince = Math.min(this.leaderlessSince, time);
  }

  /** Decides about one member. Recoveries and replacements need `choose`. */
  check(seen: Identity): "use" | "skip" | "failover" {
    const own = this.own;
    // A member without the lineage may only be behind, but a new cluster with equal settings looks the same.
    if (!own || (own.lineage && seen.lineage !== own.lineage)) return "skip";

    const isSameTimeline = seen.clusterId === own.clusterId;
    if (!isSameTimeline && !(seen.origin === own.origin && isLater(seen, own))) return "skip";
    // The member may be behind, so no number goes back.
    this.own = isSameTimeline && seen.revision < own.revision ? { ...own, lineage: seen.lineage } : seen;

    this.silentSince = Infinity;
    if (seen.hasLeader) this.leaderlessSince = Infinity;
    return isSameTimeline ? "use" : "failover";
  }

  /** Decides after a survey. Returns the member to use, and the change that this means. */
  choose<A extends Answer>(answers: A[], time: number): { answer: A; change?: ChangeKind } | undefined {
    if (!this.own) {
      const answer = this.mostFrequent(answers);
      this.own = answer?.identity;
      return answer && { answer };
    }

    // The survey counts as a failure, until an answer of the own cluster takes that back.
    this.noteFailure(time);
    const verdicts = answers.map((answer) => this.check(answer.identity));
    const successor = answers[verdicts.lastIndexOf("failover")];
    if (successor) return { answer: successor, change: "failover" };

    // Members of earlier timelines are of no use, but they show that the client's data has not been replaced.
    const own = this.own;
    if (answers.some(({ identity }) => identity.lineage === own.lineage && identity.origin === own.origin)) {
      this.silentSince = Infinity;
    }

    for (const answer of answers.filter(({ isGiven, identity }) => isGiven && identity.hasLeader)) {
      if (this.isRecovery(own, answer.identity, time) || this.isReplacement(own, answer, answers, time)) {
        this.own = answer.identity;
        this.silentSince = this.leaderlessSince = Infinity;
        return { answer, change: own.lineage && answer.identity.lineage !== own.lineage ? "replacement" : "recovery" };
      }
    }
    const usable = answers[verdicts.indexOf("use")];
    return usable && { answer: usable };
  }

  /** Returns true if more than half of the given endpoints have shown one cluster that the client may use. */
  hasMajority(answers: Answer[]): boolean {
    return answers.some((answer) => 2 * this.support(answer, answers) > this.givenCount);
  }

  /** Returns the most advanced member of the cluster that the given endpoints show most often; nothing for a tie. */
  private mostFrequent<A extends Answer>(answers: A[]): A | undefined {
    const most = Math.max(1, ...answers.map((answer) => this.support(answer, answers)));
    const winners = answers.filter((answer) => this.support(answer, answers) === most);
    if (!winners.every((a) => winners.every((b) => mayBeSameCluster(a.identity, b.identity)))) return undefined;

    const rank = ({ identity }: A) =>
      4 * Number(identity.timeline) + (identity.lineage ? 2 : 0) + Number(identity.hasLeader);
    return winners.toSorted((a, b) => rank(b) - rank(a))[0];
  }

  /** Returns the number of given endpoints that agree with an answer, or 0 if the client may not move to it. */
  private support(answer: Answer, answers: Answer[]): number {
    const counts = ({ isGiven, identity }: Answer) =>
      isGiven && identity.lineage === (this.pinnedLineage ?? identity.lineage);
    if (!counts(answer)) return 0;
    return answers.filter((other) => counts(other) && mayBeSameCluster(answer.identity, other.identity)).length;
  }

  private isRecovery(own: Identity, seen: Identity, time: number): boolean {
    const hasSameData = !own.lineage || own.lineage === seen.lineage;
    const isAhead = seen.origin !== own.origin && seen.revision > own.revision;
    return hasSameData && isAhead && time - this.leaderlessSince >= OUTAGE_MS;
  }

  private isReplacement(own: Identity, answer: Answer, answers: Answer[], time: number): boolean {
    // A single member shows no lineage for a moment after its start, while it applies its log.
    const mayBeOwn = answer.identity.clusterId === own.clusterId && !answer.identity.lineage;
    const support = this.support(answer, answers);
    // If a given endpoint is only silent, the member may be restarting there.
    const isOverwritten = own.members === 1 && support === this.givenCount && !mayBeOwn;
    const isGone = time - this.silentSince >= (isOverwritten ? 0 : OUTAGE_MS);
    return !this.pinnedLineage && isGone && 2 * support > this.givenCount;
  }
}
