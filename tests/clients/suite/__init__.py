"""The machinery that plays scenarios: clusters, proxies, drivers and checks."""

import sys
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[3]

# The folder of `members`, which starts members for all tests in Python.
sys.path.insert(0, str(CHECKOUT / "tests/cluster"))
