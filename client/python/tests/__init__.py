"""Tests of the package. The scenarios in tests/clients test it under faults, together with the other clients.

TEST_PROGRAMS=FOLDER_WITH_OARLOCKD python3 -m unittest discover -s client/python/tests -t client/python
"""

import sys
from pathlib import Path

PROJECT = Path(__file__).resolve().parent.parent
sys.path[:0] = [str(PROJECT / "src"), str(PROJECT.parent.parent / "tests/cluster")]
