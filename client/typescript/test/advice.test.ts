import assert from "node:assert/strict";
import { test } from "node:test";

import { fromDetails } from "../src/errors.js";
import { adviceFor } from "../src/transport/dialer.js";

test("a refused certificate may come from the peer port", () => {
  assert.match(adviceFor("https://a:2380", "tlsv13 alert certificate required"), /OARLOCK_CERT_KEY.*client port/);
});

test("a missing login names its settings", () => {
  const error = fromDetails({ certainty: "REJECTED", message: "the request carries no token; log in first" });
  assert.match(error.message, /log in first.*OARLOCK_USER/);
});
