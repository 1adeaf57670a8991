import { execFile } from "node:child_process";
import { join } from "node:path";
import { promisify } from "node:util";

/** The repository, which check.sh names because the tests run in a copy. */
export const CHECKOUT = process.env.CHECKOUT ?? join(process.cwd(), "../..");

export const run = promisify(execFile);
