/** Streams from the cluster, which resume at another member after a failure or silence. */

import { detailsOf, isTemporary, messageOf, UnknownOutcomeError } from "../errors.js";
import type { Method, ResponseOf } from "../messages.js";
import { ERROR_PAUSE_MS, retryPauseMs, sleep } from "../waiting.js";
import type { Attempt, CallSettings } from "./call.js";
import type { Generation } from "./generation.js";
import { awaitsNewFile } from "./login.js";
import type { Transport } from "./transport.js";

export interface StreamSettings extends Pick<CallSettings, "check"> {
  /** Ends the stream with its reason. */
  signal: AbortSignal;
  /** Returns the request with which the stream begins, or resumes after the last message. */
  request: () => object | Promise<object>;
  /** Forgets the position after a recovery or a replacement, or throws if the stream cannot go on. */
  restart?: () => void;
  /** The generation to which the first position belongs; by default that of the first attempt. */
  generation?: Generation;
  /** Time without a message after which the member counts as failed. */
  silenceMs?: number;
}

/** A member that reaches a majority sends a heartbeat every 2 s. */
export const SILENCE_MS = 5000;

/** Yields messages until the first error that is not temporary, which it throws. */
export async function* follow<M extends Method>(
  transport: Transport,
  method: M,
  { signal, check, request, restart, generation, silenceMs = SILENCE_MS }: StreamSettings,
): AsyncGenerator<ResponseOf<M>, never> {
  const open = async ({ link, headers, timeoutMs }: Attempt) => {
    if (generation && generation !== link.generation) restart?.();
    generation = link.generation;
    const messages = link.connection.stream(method, await request(), { headers, timeoutMs, silenceMs, signal });
    return { link, messages, first: await messages.next() };
  };

  for (;;) {
    let stream;
    let pauseMs = retryPauseMs();
    try {
      stream = await transport.withoutEffect({ signal, check }, open);
      for (let next = stream.first; !next.done; next = await stream.messages.next()) {
        signal.throwIfAborted();
        if (next !== stream.first) transport.noteSuccess(stream.link, next.value);
        yield next.value;
      }
      throw new UnknownOutcomeError(`${stream.link.connection.endpoint} has ended a stream`);
    } catch (error) {
      signal.throwIfAborted();
      transport.closed.throwIfAborted();
      if (isTemporary(error)) {
        if (stream) transport.connector.noteFailure(stream.link, error);
      } else if (awaitsNewFile(error)) {
        // A password or token changes in the cluster first, and in its file a little later.
        transport.settings.log.warn(`cannot log in, and will try again: ${messageOf(error)}`);
        pauseMs = ERROR_PAUSE_MS;
      } else if (!stream || !detailsOf(error)?.needs_login) {
        // If only the token of an open stream has ended, the next attempt logs in.
        throw error;
      }
    } finally {
      await stream?.messages.return();
    }
    await sleep(pauseMs, signal);
  }
}
