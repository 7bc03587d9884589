"""The subcommands. Each module is one: its docstring is the help, and its `COMMAND` has the parts and options."""

import argparse
import importlib
import pkgutil

from ..options import Command


def load() -> dict[str, tuple[Command, str]]:
    """Returns each command and its help, by its name."""
    modules = {found.name: importlib.import_module(f"{__name__}.{found.name}") for found in pkgutil.iter_modules(__path__)}
    return {name: (module.COMMAND, module.__doc__ or "") for name, module in modules.items()}


def chosen_parts(given: argparse.Namespace) -> list[str]:
    return list(given.only if len(given.run.parts) > 1 else given.run.parts)
