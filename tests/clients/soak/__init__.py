"""Long runs of the client libraries under faults. docs/internals/testing.md describes them."""

import suite  # noqa: F401 - makes `members` importable
