"""Describes and compares APIs of the Python client for .ci/compat.sh. griffe's own command cannot read a stored API.

python_api.py describe SOURCE   print the API of the package in the folder SOURCE, as JSON
python_api.py compare OLD NEW   print the incompatible changes between two such files, and fail if there is one
"""

import json
import sys
from pathlib import Path
from typing import Any

import griffe  # type: ignore[import-not-found, unused-ignore]

# Fields that are no part of the API. Some of them describe the checkout.
LEFT_OUT = ("docstring", "git_info", "source_link")


def describe(source: str) -> None:
    def strip(fields: dict[str, Any]) -> dict[str, Any]:
        if isinstance(fields.get("filepath"), str):
            fields["filepath"] = str(Path(fields["filepath"]).relative_to(source))
        return {name: value for name, value in fields.items() if name not in LEFT_OUT}

    package = griffe.load("oarlock", search_paths=[source], allow_inspection=False, try_relative_path=False)
    qualify_bases(package)
    print(json.dumps(json.loads(package.as_json(), object_hook=strip), separators=(",", ":")))


def qualify_bases(scope: griffe.Object) -> None:
    """Gives base classes their full names. griffe cannot resolve others in JSON, and would overlook inherited methods."""
    if isinstance(scope, griffe.Class):
        scope.bases = [base if isinstance(base, str) else base.canonical_path for base in scope.bases]
    for member in scope.members.values():
        if isinstance(member, griffe.Object):
            qualify_bases(member)


def load(path: str) -> griffe.Module:
    package = griffe.Module.from_json(Path(path).read_text())
    # griffe follows re-exports and base classes only within a collection.
    griffe.ModulesCollection().set_member(package.name, package)
    return package


def compare(old: str, new: str) -> None:
    changes = griffe.find_breaking_changes(load(old), load(new))
    breaks = (change for change in changes if not is_new_version(change) and not is_timeout_from_settings(change))
    findings = [change.explain(griffe.ExplanationStyle.MARKDOWN) for change in breaks]
    if findings:
        sys.exit("\n".join(findings))


def is_new_version(change: griffe.Breakage) -> bool:
    return bool(change.obj.name == "__version__" and change.kind is griffe.BreakageKind.ATTRIBUTE_CHANGED_VALUE)


def is_timeout_from_settings(change: griffe.Breakage) -> bool:
    """A client's default of None lets the settings name the timeout. Without them, it is the earlier default."""
    if change.kind is not griffe.BreakageKind.PARAMETER_CHANGED_DEFAULT or change.obj.name != "__init__":
        return False
    old, new = change.old_value, change.new_value
    return (old.name, str(old.default), str(new.default)) == ("timeout", "10", "None")


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["describe", source]:
            describe(source)
        case ["compare", old, new]:
            compare(old, new)
        case _:
            sys.exit(__doc__)
