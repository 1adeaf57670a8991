/** The login token that all calls and streams of a client share. */

import { now } from "../clock.js";
import { isTemporary, OarlockError } from "../errors.js";
import type { ResponseOf } from "../messages.js";
import type { Settings } from "../settings/settings.js";
import { parseToken, readSecret } from "../settings/values.js";
import { ignore, randomBetween, sleep } from "../waiting.js";

/** The token of a client that has not logged in yet. It keeps the member from using the name in its certificate. */
const PENDING = "login-pending";
/** Time for which a refused password is not sent again. Checking one costs a member much processor time. */
const REFUSED_FOR_MS = 1000;
const awaitingNewFile = new WeakSet<OarlockError>();

/** Returns true if a login has failed that can succeed once its password file or token file is replaced. */
export function awaitsNewFile(error: unknown): boolean {
  return error instanceof OarlockError && awaitingNewFile.has(error);
}

export class Login {
  private current = "";
  private renewal?: Promise<void>;
  private lifetimeMs = Infinity;
  private renewAt = Infinity;

  constructor(
    private readonly settings: Settings,
    private readonly logIn: (request: object) => Promise<ResponseOf<"Auth/Login">>,
  ) {
    try {
      this.current = settings.user ? PENDING : this.readToken();
    } catch {
      // The file may still be created before a token is needed.
      this.current = PENDING;
    }
  }

  /** Returns the token at once. One that is near its end is replaced in the background. */
  token(): string {
    if (now() >= this.renewAt) {
      this.renewAt = now() + this.lifetimeMs / 16;
      // A failure matters only once the token is refused, and that call then reports its own.
      this.sendPassword().catch(ignore);
    }
    return this.current;
  }

  /** Replaces a refused token. Callers share a renewal that is under way. */
  async renew(refused: string, refusal: unknown): Promise<void> {
    if (this.current !== refused) return;
    if (!this.renewal) {
      this.renewAt = Infinity;
      this.renewal = this.replaceToken(refusal);
      const holdBack = (error: unknown) =>
        this.settings.user && !isTemporary(error) ? sleep(REFUSED_FOR_MS) : undefined;
      void this.renewal.catch(holdBack).then(() => (this.renewal = undefined));
    }
    await this.renewal;
  }

  private async replaceToken(refusal: unknown): Promise<void> {
    try {
      if (this.settings.user) return await this.sendPassword();
      // Without a token, the call is just repeated. A member checks a certificate anew for each request, and refuses
      // one that coincides with a change of users or roles.
      const token = this.readToken();
      if (token && token === this.current) throw refusal;
      this.current = token;
    } catch (error) {
      const hasFile = this.settings.passwordFile || this.settings.tokenFile;
      if (hasFile && error instanceof OarlockError) awaitingNewFile.add(error);
      throw error;
    }
  }

  private readToken(): string {
    const { loginToken, tokenFile } = this.settings;
    const text = tokenFile ? readSecret(tokenFile, "token file") : loginToken;
    return text ? parseToken(text) : "";
  }

  private async sendPassword(): Promise<void> {
    const { user, password, passwordFile } = this.settings;
    const response = await this.logIn({
      name: user,
      password: passwordFile ? readSecret(passwordFile, "password file") : password,
    });

    // The token is empty while authentication is off.
    this.current = parseToken(response.token || PENDING);
    this.lifetimeMs = response.metadata?.tokenLifetimeMs ?? Infinity;
    // The moment is random, so that clients that have started together do not log in together again.
    this.renewAt = now() + this.lifetimeMs * randomBetween(0.5, 0.75);
  }
}
