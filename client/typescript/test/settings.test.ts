import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { resolve } from "node:path";
import { beforeEach, test } from "node:test";

import type { ClientOptions } from "../src/settings/options.js";
import { resolveSettings } from "../src/settings/settings.js";
import { CHECKOUT } from "./support.js";

beforeEach(() => {
  for (const name of Object.keys(process.env)) if (name.startsWith("OARLOCK_")) delete process.env[name];
});

function file(text: string): ClientOptions {
  writeFileSync("build/settings.toml", text);
  return { configFile: "build/settings.toml" };
}

test("the password of the variables goes only to their endpoints", () => {
  Object.assign(process.env, { OARLOCK_ENDPOINTS: "a:1, b", OARLOCK_USER: "anna:se:cret" });
  const { endpoints, user, password } = resolveSettings({});
  assert.deepEqual([endpoints, user, password], [["http://a:1", "http://b:2379"], "anna", "se:cret"]);
  assert.equal(resolveSettings({ endpoints: "c" }).password, undefined);
});

test("endpoints choose their context, whose paths are relative to the file", () => {
  const options = file('[contexts.a]\nendpoints = "a:1"\n[contexts.b]\nendpoints = ["b:1"]\ntoken_file = "token"');
  assert.equal(resolveSettings({ ...options, endpoints: "b:1" }).tokenFile, resolve("build/token"));
  assert.throws(() => resolveSettings(options), /no context is the default.*a, b/);
});

test("a wrong setting is named, and a secret is not", () => {
  const cases: [() => unknown, RegExp][] = [
    [() => ({ endpoint: "a" }), /unknown option endpoint;/],
    [() => ({ endpoints: "anna:secret@a" }), /cannot contain a login/],
    [() => ({ endpoints: "a:99999" }), /is not an address/],
    [() => ({ user: "anna:secret" }), /needs either password or passwordFile/],
    [() => ({ certFile: "a" }), /needs both/],
    [() => ({ caFile: "missing" }), /CA file cannot be read/],
    [() => ({ lineage: "x" }), /32 hexadecimal digits/],
    [() => ({ timeoutMs: 0 }), /timeoutMs is 0/],
    [() => file("password = secret"), /line 1: this is not TOML/],
    [() => file('pasword = "secret"'), /unknown setting "pasword"/],
  ];
  for (const [options, message] of cases) {
    const isHelpful = (error: Error) => message.test(error.message) && !error.message.includes("secret");
    assert.throws(() => resolveSettings(options() as ClientOptions), isHelpful);
  }
});

test("the manifest for git URLs agrees with the package's, and both with the release", () => {
  const read = (path: string) => JSON.parse(readFileSync(path, "utf8")) as Record<string, unknown>;
  const [own, root] = [read("package.json"), read(`${CHECKOUT}/package.json`)];
  for (const field of ["name", "version", "engines", "dependencies"]) assert.deepEqual(root[field], own[field]);
  assert.equal(own.version, /^version = "(.*)"/m.exec(readFileSync(`${CHECKOUT}/Cargo.toml`, "utf8"))?.[1]);
  assert.doesNotMatch(readFileSync("package-lock.json", "utf8"), /"resolved"/);
});
