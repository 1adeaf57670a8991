/** A NestJS application whose scheduled job runs on one of its replicas. */

import "reflect-metadata";

import { Injectable, Logger, Module, type OnApplicationShutdown } from "@nestjs/common";
import { NestFactory } from "@nestjs/core";
import { Cron, CronExpression, ScheduleModule } from "@nestjs/schedule";
import { Client, ClosedError } from "oarlock-client";

const PERIOD_MS = 1000;

@Injectable()
class Oarlock extends Client implements OnApplicationShutdown {
  constructor() {
    super({ logger: new Logger("Oarlock") });
  }

  async onApplicationShutdown(): Promise<void> {
    await this.shutdown();
  }
}

@Injectable()
class Reports {
  constructor(private readonly oarlock: Oarlock) {}

  @Cron(CronExpression.EVERY_SECOND)
  async write(): Promise<void> {
    // The slot is the scheduled time. Each replica's timer fires a little earlier or later, so the time is rounded.
    const slot = new Date(Math.round(Date.now() / PERIOD_MS) * PERIOD_MS).toISOString();
    try {
      await this.oarlock.once("report", slot, (run) => this.oarlock.add(`/app/reports/${slot}`, 1, { guard: run }));
    } catch (error) {
      // A replica that shuts down leaves the run to the others.
      if (!(error instanceof ClosedError)) throw error;
    }
  }
}

@Module({ imports: [ScheduleModule.forRoot()], providers: [Oarlock, Reports] })
class Application {}

const application = await NestFactory.createApplicationContext(Application);
application.enableShutdownHooks();
