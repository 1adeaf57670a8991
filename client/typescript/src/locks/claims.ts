/**
 * The claims of one session, and their cleanup.
 *
 * Two sources report a claim's state, the response to `Acquire` and the session's stream, and the higher revision counts.
 * The client releases or cancels every claim that exists and that nobody wants. That one rule handles all races, such as
 * an `Acquire` that arrives after its caller has given up.
 */

import { detailsOf, hasCode, type LossCause, messageOf } from "../errors.js";
import type { ResponseOf } from "../messages.js";
import type { Session } from "../session/session.js";
import { ERROR_PAUSE_MS, Notifier, sleep } from "../waiting.js";
import { decodeText, encode, revisionOf, toBigInt } from "../wire.js";

export class Claim {
  state: "absent" | "waiting" | "holding" = "absent";
  token = 0n;
  /** The revision at which `state` was true. */
  revision = 0n;
  /** Once this is false, it stays false. */
  isWanted = true;
  /** True when the call of `Acquire` has ended. Until then, the claim's absence means nothing. */
  isAnswered = false;
  isBeingRemoved = false;
  /** The first loss that the stream has reported. It is final, even if the claim waits or holds again. */
  loss?: LossCause;
  /** The reason why the caller should stop waiting for this claim. */
  failure?: { error: unknown };
  readonly changed = new Notifier();

  constructor(
    readonly session: Session,
    readonly number: string,
    readonly name: string,
  ) {}

  get fields() {
    return { name: encode(this.name), claim: { session: this.session.id, request: this.number } };
  }

  get isGone(): boolean {
    return this.session.ended.aborted || (this.isAnswered && this.state === "absent" && !this.isBeingRemoved);
  }

  /** Records a state, unless a later one is known. */
  note(revision: bigint, state: Claim["state"], token = 0n): void {
    if (revision < this.revision) return;
    this.revision = revision;
    this.state = state;
    this.token = token;
  }
}

export class ClaimTable {
  private static readonly tables = new WeakMap<Session, ClaimTable>();
  private readonly claims = new Map<string, Claim>();
  /** Removed claims that the stream may still report as present, which would cause needless releases. */
  private readonly removed = new Set<Claim>();
  private readonly unwanted = new Set<Claim>();
  private lastNumber = 0;
  private streamRevision = 0n;

  private constructor(private readonly session: Session) {
    session.changed.subscribe(() => this.claims.forEach((claim) => claim.changed.notify()));
    void this.follow();
  }

  static of(session: Session): ClaimTable {
    if (!this.tables.has(session)) this.tables.set(session, new ClaimTable(session));
    return this.tables.get(session)!;
  }

  /** Makes a claim, and sends its `Acquire` in the background. */
  acquire(name: string, request: object): Claim {
    const claim = new Claim(this.session, String(++this.lastNumber), name);
    this.claims.set(claim.number, claim);
    void this.send(claim, request);
    return claim;
  }

  giveUp(claim: Claim): void {
    if (!claim.isWanted) return;
    claim.isWanted = false;
    this.judge(claim);
  }

  /** Returns a claim on this lock that the client has given up, and that may still exist. */
  pendingRemoval(name: string): Claim | undefined {
    return [...this.unwanted].find((claim) => claim.name === name && !claim.isGone);
  }

  private async send(claim: Claim, request: object): Promise<void> {
    const mayRepeat = () => {
      if (!claim.isWanted) throw new Error("the caller has given up");
    };
    try {
      const { result } = await this.session.write(
        "Locks/Acquire",
        { ...request, claim: claim.fields.claim },
        { check: mayRepeat },
      );
      // A token and a ticket are the revisions at which the claim got its state, also in a repeated response.
      const token = toBigInt(result?.granted?.token);
      const revision = token || toBigInt(result?.queued?.ticket);
      if (revision > claim.revision) claim.note(revision, token ? "holding" : "waiting", token);
    } catch (error) {
      claim.failure = { error };
    }
    claim.isAnswered = true;
    this.judge(claim);
  }

  /** Acts on the claim's current state. */
  private judge(claim: Claim): void {
    if (!claim.isWanted && claim.isGone) {
      // If a delayed `Acquire` still creates the claim, the stream reports one that the table lacks.
      this.unwanted.delete(claim);
      this.removed.add(claim);
      this.forgetRemoved();
    } else if (!claim.isWanted) {
      this.unwanted.add(claim);
      this.removed.delete(claim);
      if (claim.state !== "absent" && !claim.isBeingRemoved) void this.remove(claim);
    }
    claim.changed.notify();
  }

  private forgetRemoved(): void {
    for (const claim of this.removed) {
      if (claim.revision > this.streamRevision) return;
      this.removed.delete(claim);
      if (this.claims.get(claim.number) === claim) this.claims.delete(claim.number);
    }
  }

  private async follow(): Promise<void> {
    const { id, secret, ended, runtime } = this.session;
    while (!ended.aborted) {
      try {
        for await (const message of this.session.follow("Locks/FollowSession", { session: id, secret }))
          this.apply(message);
      } catch (error) {
        if (ended.aborted) return;
        runtime.log.warn(`cannot follow the locks of session ${id}: ${messageOf(error)}`);
        // Without the stream, no waiter would learn of its grant.
        for (const claim of this.claims.values()) {
          if (claim.state === "waiting") claim.failure = { error };
          claim.changed.notify();
        }
        await sleep(ERROR_PAUSE_MS, ended);
      }
    }
  }

  private apply(message: ResponseOf<"Locks/FollowSession">): void {
    const revision = revisionOf(message);
    const changed = new Set(message.whole ? this.claims.values() : []);
    for (const claim of changed) claim.note(revision, "absent");

    for (const { request = "0", name, token, lost } of message.claims ?? []) {
      const claim = this.claims.get(request) ?? this.adopt(request, decodeText(name));
      claim.note(revision, token ? "holding" : lost ? "absent" : "waiting", toBigInt(token));
      claim.loss ??= lost?.toLowerCase();
      changed.add(claim);
    }

    if (changed.size > 0 && revision > this.streamRevision) this.streamRevision = revision;
    for (const claim of changed) this.judge(claim);
    this.forgetRemoved();
  }

  private adopt(number: string, name: string): Claim {
    const claim = new Claim(this.session, number, name);
    claim.isWanted = false;
    claim.isAnswered = true;
    this.claims.set(number, claim);
    return claim;
  }

  private async remove(claim: Claim): Promise<void> {
    claim.isBeingRemoved = true;
    await this.session.insist(`release ${claim.name}`, async () => {
      const knownRevision = claim.revision;
      claim.note((await this.releaseOrCancel(claim)) ?? knownRevision, "absent");
    });
    claim.isBeingRemoved = false;
    this.judge(claim);
  }

  /** Returns the revision of the removal, or nothing if the claim was already gone. */
  private async releaseOrCancel({ fields, token: known }: Claim): Promise<bigint | undefined> {
    let token = known ? known.toString() : undefined;
    for (;;) {
      try {
        if (!token) return revisionOf(await this.session.writeUntilDecided("Locks/Cancel", fields));
        return revisionOf(await this.session.writeUntilDecided("Locks/Release", { holds: [{ ...fields, token }] }));
      } catch (error) {
        if (!hasCode(error, "OBJECT")) throw error;
        const refusal = detailsOf(error)?.object;
        if (refusal?.reason === "ALREADY_GRANTED") token = refusal.token;
        // A leader that was preempted waits in the queue again.
        else if (token) token = undefined;
        else return undefined;
      }
    }
  }
}
