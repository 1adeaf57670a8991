/** Chooses the member that a client uses, moves on after a failure, and follows the changes of the cluster. */

import { now } from "../clock.js";
import { detailsOf, hasCode, isPaused, NotProposedError, WRONG_CLUSTER } from "../errors.js";
import type { Message } from "../messages.js";
import type { Settings } from "../settings/settings.js";
import type { Endpoint } from "../settings/values.js";
import { ignore, Notifier, sleep } from "../waiting.js";
import { type ChangeKind, ClusterBinding, describeIdentity, mayBeSameCluster } from "./binding.js";
import { type Candidate, checkReleaseLevel, Dialer, Survey } from "./dialer.js";
import { Generation } from "./generation.js";
import { Members } from "./members.js";
import { Outage } from "./outage.js";

/** A connection to a member of the client's cluster. */
export interface Link extends Candidate {
  readonly generation: Generation;
}

export const FIRST_ATTEMPT_MS = 1000;
const LONGEST_DIAL_MS = 8000;
/** Time for which the first survey waits for a majority, after the first answer. */
const MAJORITY_WAIT_MS = 250;
const SURVEY_INTERVAL_MS = 1000;
const BACKGROUND_INTERVAL_MS = 5000;

export class Connector {
  readonly members: Members;
  generation = new Generation(0);
  readonly generationChanged = new Notifier();
  outage?: Outage;
  /** The time at which a call was last refused because of the pause after a failover or a recovery. */
  pausedAt = -Infinity;

  private readonly binding: ClusterBinding;
  private readonly dialer: Dialer;
  private inUse?: Link;
  private linking?: Promise<Link>;
  private dialTimeoutMs = FIRST_ATTEMPT_MS;
  private nextSurveyAt = 0;
  private isWatching = false;

  constructor(
    private readonly settings: Settings,
    private readonly closed: AbortSignal,
  ) {
    this.members = new Members(settings.endpoints);
    this.binding = new ClusterBinding(settings.endpoints.length, settings.lineage);
    this.dialer = new Dialer(settings, closed);
  }

  /** The link in use, if it can take a request. */
  get current(): Link | undefined {
    return this.inUse && this.isUsable(this.inUse) ? this.inUse : undefined;
  }

  /** Returns the link in use, or makes one attempt to get one. Callers share that attempt. */
  async link(): Promise<Link> {
    return this.current ?? (this.linking ??= this.connect().finally(() => (this.linking = undefined)));
  }

  isUsable({ connection, generation, identity }: Link): boolean {
    return connection.isOpen && generation === this.generation && identity.clusterId === this.binding.own?.clusterId;
  }

  /** Opens a link beside the one in use. The caller must close it. */
  async openLink(endpoint: Endpoint, timeoutMs: number): Promise<Link> {
    const candidate = await this.dialer.dial(endpoint, timeoutMs);
    const verdict = this.binding.check(candidate.identity);
    if (verdict === "skip") throw this.refuse(candidate);
    if (verdict === "failover") this.announce("failover", candidate);
    return { ...candidate, generation: this.generation };
  }

  /** Makes a link the one in use. That ends the streams at the former one. */
  moveTo(link: Link): Link {
    const former = this.inUse;
    this.inUse = link;
    this.members.current = link.connection.endpoint;
    former?.connection.retire();
    return link;
  }

  noteSuccess(link: Link, response: Message): void {
    this.outage = undefined;
    this.members.noteSuccess(link.connection.endpoint);
    this.noteSites(response);
  }

  noteSites(message: Message): void {
    if (!message.header?.several_sites) return;
    this.members.hasSeveralSites = true;
    void this.watchOtherEndpoints();
  }

  /** Leaves a member after a temporary error. Many calls may fail at once, but they move the client only once. */
  noteFailure(link: Link, error: unknown): void {
    if (isPaused(error)) {
      // Every member would refuse, so the client stays.
      this.pausedAt = now();
    } else if (link === this.inUse) {
      this.inUse = undefined;
      link.connection.noteFailure();
      link.connection.retire();
      this.moveOn(link.connection.endpoint, error);
    }
  }

  /** Returns the error of a call that has got no answer in time. */
  timeoutError(): NotProposedError {
    const message = `the cluster at ${this.members.current} did not answer in time`;
    return this.outage?.toError() ?? new NotProposedError(message, "TIMED_OUT");
  }

  whyUnreachable(): string {
    return this.outage?.whyUnreachable(this.members.known) ?? "";
  }

  private moveOn(endpoint: Endpoint, error: unknown): void {
    (this.outage ??= new Outage()).note(endpoint, error);
    const wasReached = detailsOf(error) !== undefined;
    // The member works, but has another identity now. The next connection asks for it.
    if (wasReached && hasCode(error, WRONG_CLUSTER)) return;

    this.binding.noteFailure(now());
    if (endpoint === this.members.current) this.members.moveOn({ wasReached });
    void this.watchOtherEndpoints();
    if (this.whyUnreachable()) this.settings.log.warn(`cannot reach the cluster: ${this.whyUnreachable()}`);
  }

  private async connect(): Promise<Link> {
    if (this.outage) await sleep(this.outage.pauseMs(), this.closed);
    if (this.current) return this.current;

    const endpoint = this.members.current;
    const startedAt = now();
    try {
      const candidate = this.binding.own ? await this.dialOwnCluster(endpoint) : await this.bind();
      const link = await this.admit(candidate);
      this.dialTimeoutMs = Math.max(FIRST_ATTEMPT_MS, 2 * (now() - startedAt));
      return this.moveTo(link);
    } catch (error) {
      this.closed.throwIfAborted();
      // A slow network needs more time, but a frozen member must not make the client wait longer for the others.
      const isSlowEverywhere = now() - startedAt >= this.dialTimeoutMs && this.whyUnreachable();
      if (isSlowEverywhere) this.dialTimeoutMs = Math.min(2 * this.dialTimeoutMs, LONGEST_DIAL_MS);
      this.moveOn(endpoint, error);
      throw this.outage?.missingApi(this.members.known) ?? error;
    }
  }

  private async admit(candidate: Candidate): Promise<Link> {
    const generation = this.generation;
    if (!generation.hasReleaseLevel) {
      this.members.current = candidate.connection.endpoint;
      generation.noteLogTime(await checkReleaseLevel(candidate.connection, this.dialTimeoutMs));
      generation.hasReleaseLevel = true;
    }
    return { ...candidate, generation };
  }

  /** Chooses the client's first cluster: the one that most endpoints show. */
  private async bind(): Promise<Candidate> {
    const survey = new Survey(this.dialer, this.members.given, this.dialTimeoutMs);
    await survey.wait((answers) => answers.length > 0);
    await survey.wait((answers) => this.binding.hasMajority(answers), MAJORITY_WAIT_MS);

    const { answers, failures } = survey;
    const best = this.binding.choose(answers, now())?.answer;
    // The order of the endpoints is the program's preference.
    const preferred = answers.find(({ connection }) => connection.endpoint === this.members.current);
    const chosen = preferred && this.binding.check(preferred.identity) === "use" ? preferred : best;
    survey.end(chosen);
    if (answers.length === 0) throw failures.get(this.members.current);

    const listing = answers.map(describeCandidate).join("; ");
    if (!chosen) throw this.wrongCluster(this.whyUndecided(answers, listing));
    if (!answers.every(({ identity }) => mayBeSameCluster(identity, chosen.identity))) {
      const used = chosen.connection.endpoint;
      this.settings.log.warn(
        `the endpoints belong to different clusters, and the client uses that of ${used}: ${listing}`,
      );
    }
    return chosen;
  }

  private async dialOwnCluster(endpoint: Endpoint): Promise<Candidate> {
    const candidate = await this.dialer.dial(endpoint, this.dialTimeoutMs);
    const verdict = this.binding.check(candidate.identity);
    if (verdict === "failover") this.announce("failover", candidate);
    if (verdict !== "skip") return candidate;

    // Before the client follows a recovery or a replacement, it asks all known addresses for its own cluster.
    const others = this.members.known.filter((other) => other !== endpoint);
    const chosen = candidate.isGiven ? (await this.survey(others, candidate))?.answer : undefined;
    if (!chosen) throw this.refuse(candidate);
    return chosen;
  }

  /** Asks several members, and follows a change of the cluster. Only the chosen connection stays open. */
  private async survey(endpoints: Endpoint[], skipped?: Candidate) {
    if (now() < this.nextSurveyAt) return undefined;
    this.nextSurveyAt = now() + SURVEY_INTERVAL_MS;
    const survey = new Survey(this.dialer, [...new Set(endpoints)], SURVEY_INTERVAL_MS);
    if (skipped) survey.answers.push(skipped);
    await survey.wait();

    const choice = this.binding.choose(survey.answers, now());
    survey.end(choice?.answer);
    if (choice?.change) this.announce(choice.change, choice.answer);
    return choice;
  }

  /** Looks for a change that no failing call would reveal, because the client is idle or its old site still serves. */
  private async watchOtherEndpoints(): Promise<void> {
    const isNeeded = () => !this.closed.aborted && (this.binding.isInOutage || this.members.mayMissFailover());
    if (this.isWatching || !isNeeded()) return;

    this.isWatching = true;
    for (;;) {
      await sleep(BACKGROUND_INTERVAL_MS, this.closed);
      if (!isNeeded()) break;
      const { known, given, current } = this.members;
      const choice = await this.survey(this.binding.isInOutage ? known : [...given, current]).catch(ignore);
      choice?.answer.connection.destroy();
    }
    this.isWatching = false;
  }

  /** Leaves the former cluster. The next call connects to the member that has shown the change. */
  private announce(kind: ChangeKind, candidate: Candidate): void {
    const { endpoint } = candidate.connection;
    const { lineage } = candidate.identity;
    this.inUse?.connection.retire();
    this.inUse = this.outage = undefined;
    this.members.current = endpoint;
    if (kind !== "failover") {
      this.generation = new Generation(this.generation.replacements + Number(kind === "replacement"));
      this.members.forgetDiscovered();
      this.generationChanged.notify();
    }

    this.settings.log.warn(
      `the client follows a ${kind} of its cluster, so writes may be lost: ${describeCandidate(candidate)}`,
    );
    queueMicrotask(() => this.settings.onClusterChange?.({ kind, endpoint, lineage }));
  }

  private refuse(candidate: Candidate): NotProposedError {
    candidate.connection.noteFailure();
    candidate.connection.destroy();
    const own = this.binding.own!;
    let advice = `Correct the endpoints. To use that cluster, restart the program${this.settings.lineage ? " with its lineage" : ""}`;
    if (mayBeSameCluster(candidate.identity, own)) {
      advice = "The member is behind, or a failover has left its site behind";
    } else if (!candidate.isGiven) {
      advice = "Correct the members' --advertise-client-urls, or set the option discover to false";
    }
    return this.wrongCluster(
      `${describeCandidate(candidate)}, but the client's cluster has ${describeIdentity(own)}. ${advice}`,
    );
  }

  private whyUndecided(answers: Candidate[], listing: string): string {
    const pinned = this.settings.lineage;
    if (pinned && answers.every(({ identity }) => identity.lineage !== pinned)) {
      return `the lineage ${pinned} is pinned, but ${listing}. Correct the endpoints or the lineage`;
    }
    return `the endpoints belong to different clusters: ${listing}. Remove the wrong ones`;
  }

  private wrongCluster(message: string): NotProposedError {
    this.settings.log.warn(message);
    return new NotProposedError(message, WRONG_CLUSTER);
  }
}

function describeCandidate({ connection, identity }: Candidate): string {
  return `${connection.endpoint} has ${describeIdentity(identity)}`;
}
