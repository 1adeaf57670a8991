"""The scenarios, by topic. Importing a module registers its scenarios."""

import importlib
import pkgutil

import suite  # noqa: F401 - makes `members` importable

for module in pkgutil.iter_modules(__path__):
    importlib.import_module(f"{__name__}.{module.name}")
