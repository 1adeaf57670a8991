"""Reads a dashboard with Grafana's own library of types, and fails if that drops or changes anything."""

import json
import sys

from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.cog.plugins import register_default_plugins
from grafana_foundation_sdk.models.dashboard import Dashboard


def differences(written, read, path):
    if isinstance(written, dict) and isinstance(read, dict):
        return [found for key in written for found in differences(written[key], read.get(key), f"{path}.{key}")]
    if isinstance(written, list) and isinstance(read, list) and len(written) == len(read):
        return [found for at, pair in enumerate(zip(written, read)) for found in differences(*pair, f"{path}[{at}]")]
    return [] if written == read else [f"{path}: {written!r} was read as {read!r}"]


register_default_plugins()
with open(sys.argv[1]) as file:
    dashboard = json.load(file)
found = differences(dashboard, json.loads(JSONEncoder().encode(Dashboard.from_json(dashboard))), "dashboard")
sys.exit("\n".join(found) or 0)
