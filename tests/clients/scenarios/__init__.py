"""The scenarios, by topic. Importing a module registers its scenarios."""

from . import cluster, giving_up, keys, locks, logins, losses, pools, python_only, registry, waiting, watches, writes

__all__ = [
    "cluster",
    "giving_up",
    "keys",
    "locks",
    "logins",
    "losses",
    "pools",
    "python_only",
    "registry",
    "waiting",
    "watches",
    "writes",
]
