import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";

import { ClusterBinding, parseIdentity } from "../src/transport/binding.js";
import { CHECKOUT } from "./support.js";

interface Step {
  at?: number;
  failure?: boolean;
  check?: string;
  survey?: string[];
  discovered?: string[];
  expect?: string;
  member?: string;
}

interface Vectors {
  members: Record<string, object>;
  cases: { name: string; given: number; pinned?: string; steps: Step[] }[];
}

const vectors = JSON.parse(readFileSync(`${CHECKOUT}/tests/clients/binding_vectors.json`, "utf8")) as Vectors;
const identityOf = (name: string) => parseIdentity(vectors.members[name]!);

function takeStep(binding: ClusterBinding, { at = 0, failure, check, survey = [], discovered = [] }: Step) {
  if (failure) return [binding.noteFailure(at * 1000), undefined];
  if (check) return [binding.check(identityOf(check)), undefined];

  const answers = [...survey, ...discovered].map((name, index) => ({
    name,
    identity: identityOf(name),
    isGiven: index < survey.length,
  }));
  const unchanged = binding.own ? "stay" : "bound";
  const choice = binding.choose(answers, at * 1000);
  return choice ? [choice.change ?? unchanged, choice.answer.name] : ["none", undefined];
}

// Members of release 0.4, which tell no cluster id, are too old for this client.
const isOfOldMember = (name?: string) => name !== undefined && identityOf(name).clusterId === 0n;

for (const { name, given, pinned, steps } of vectors.cases) {
  if (steps.some(({ check, survey = [], discovered = [] }) => [check, ...survey, ...discovered].some(isOfOldMember)))
    continue;
  test(name, () => {
    const binding = new ClusterBinding(given, pinned ?? undefined);
    for (const step of steps)
      assert.deepEqual(takeStep(binding, step), [step.expect, step.member], JSON.stringify(step));
  });
}
