"""An application whose client exists before any test begins, as under gunicorn."""

import os

import oarlock

client = oarlock.Client()


def reset_flag() -> None:
    client.delete(os.environ["FLAG_KEY"])
