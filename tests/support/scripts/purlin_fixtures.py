"""The pytest plugin with the fixtures that the suites share."""

import itertools

import pytest

_SERIAL = itertools.count(1)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    """Gives the tests that share a module's server to one worker, so that it starts once."""
    for test in items:
        shared = [name for name, fixtures in test._fixtureinfo.name2fixturedefs.items() if fixtures[-1].scope == "module"]
        if shared:
            test.add_marker(pytest.mark.xdist_group(f"{test.path.stem}.{shared[0]}"))


@pytest.fixture
def name(request: pytest.FixtureRequest, worker_id: str) -> str:
    """A name for this test's topic, group or pipeline, which no other test uses.

    Workers have their own clusters, but the pipelines of one name on a machine number their instances together.
    """
    return f"{request.node.originalname.removeprefix('test_')[:30].strip('_')}_{worker_id[-1]}{next(_SERIAL)}"
