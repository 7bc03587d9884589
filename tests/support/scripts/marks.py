"""Parameters that a plain run leaves out. pytest.ini explains the marks."""

from typing import Any

import pytest


def full(*values: Any, **options: Any) -> Any:
    return pytest.param(*values, marks=pytest.mark.full, **options)


def soak(*values: Any, **options: Any) -> Any:
    return pytest.param(*values, marks=pytest.mark.soak, **options)
