/** Keys that exist while their program runs. */

import { RejectedError } from "../errors.js";
import type { Runtime } from "../runtime.js";
import { KeptRecord, type SyncStep } from "../session/kept-record.js";
import type { Session } from "../session/session.js";
import { sleep } from "../waiting.js";
import { type Data, encode, toBuffer } from "../wire.js";

/** A key that ends with the client's session. Under a new session the client writes it again, unless it is taken. */
export interface EphemeralKey extends AsyncDisposable {
  /** Replaces the value. Throws a `RejectedError` if somebody else has taken the key over. */
  set(value: Data): Promise<void>;
  /** Deletes the key, if it is still this client's. After the client's timeout, that goes on in the background. */
  close(): Promise<void>;
}

export class KeptKey extends KeptRecord<string> implements EphemeralKey {
  private readonly key: string;
  /** The sessions that may own the key because of this object. */
  private owners: Session[] = [];
  private writtenUnder?: Session;

  constructor(runtime: Runtime, key: Data, value: Data) {
    super(runtime, `the ephemeral key ${toBuffer(key).toString()}`, encode(value));
    this.key = encode(key);
  }

  async set(value: Data): Promise<void> {
    await this.write(encode(value));
  }

  protected async sync({ session, value, isAwaited, interrupted }: SyncStep<string>): Promise<void> {
    if (!isAwaited && session === this.writtenUnder) return sleep(Infinity, interrupted);

    // A new cluster may give the same ids to other clients.
    const earlier = this.owners.filter(({ generation }) => generation.replacements === session.generation.replacements);
    this.owners = [...new Set([...earlier, session])];
    this.session = session;

    // The first write replaces an earlier run of the program. Later ones never replace a successor.
    const then = [{ put: { key: this.key, value, owner: session.id } }];
    for (let isWritten = false; !isWritten;) {
      const compare = this.writtenUnder ? [await this.unchangedIfOwn(session)] : [];
      isWritten = (await session.writeUntilDecided("Kv/Txn", { txn: { compare, then } })).result?.succeeded ?? false;
    }
    this.writtenUnder = session;
    this.owners = [session];
  }

  protected async remove(session: Session): Promise<void> {
    // A first write that was refused has written nothing.
    if (!this.writtenUnder) return;
    const range = { key: this.key };
    for (const { id } of this.owners) {
      await session.writeUntilDecided("Kv/Txn", {
        txn: { compare: [{ range, owner: id }], then: [{ delete: { range } }] },
      });
    }
  }

  /** Returns the condition that the key stays as it is. Ends this object if the key is somebody else's. */
  private async unchangedIfOwn(session: Session): Promise<object> {
    const range = { key: this.key };
    const { records: [current] = [] } = await this.runtime.transport.read(
      "Kv/Range",
      { range },
      { check: session.checkGeneration },
    );
    if (!current || this.owners.some(({ id }) => id === current.owner))
      return { range, mod_revision: current?.mod_revision ?? 0 };
    this.giveUp(new RejectedError(`somebody else has taken over ${this.description}`, "KEY_EXISTS"));
  }
}
