/** A copy of the instances of a service. */

import { CacheView } from "../keys/cache.js";
import type { Runtime } from "../runtime.js";
import type { LiveView } from "../view.js";
import { type Instance, isUsable, parseInstance, servicePrefix } from "./instance.js";

/** The instances of a service, which follow the cluster. For an unknown service the lists are empty. */
export interface Resolver extends LiveView {
  /** Returns the instances that may get new work: those that are `passing` or `warning`. */
  instances(): Instance[];
  /** Returns all instances, whatever their health. */
  all(): Instance[];
}

export class ResolverView extends CacheView implements Resolver {
  private parsed?: Instance[];

  constructor(runtime: Runtime, service: string) {
    super(runtime, servicePrefix(service));
  }

  instances(): Instance[] {
    return this.all().filter(isUsable);
  }

  all(): Instance[] {
    this.stopped.throwIfAborted();
    this.parsed ??= this.entries().flatMap((entry) => parseInstance(entry, this.name) ?? []);
    return [...this.parsed];
  }

  protected override publish(): void {
    this.parsed = undefined;
    super.publish();
  }
}
