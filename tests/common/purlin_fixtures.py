"""The pytest plugin with the fixtures that the suites share."""

import itertools

import pytest

_SERIAL = itertools.count(1)


@pytest.fixture
def name(request: pytest.FixtureRequest) -> str:
    """A name for this test's topic, group or pipeline, which no other test uses."""
    return f"{request.node.originalname.removeprefix('test_')[:30].strip('_')}_{next(_SERIAL)}"
