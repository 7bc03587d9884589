"""The node that the tests of one worker share."""

import pytest
from lakes import lake  # noqa: F401
from postgres import postgres  # noqa: F401
from purlin_cluster import Cluster
from readers import readers  # noqa: F401
from servers import reference, seaweed  # noqa: F401
from shops import shop  # noqa: F401
from sinks import sink  # noqa: F401


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    """Only one worker starts SeaweedFS."""
    for test in items:
        place = test.callspec.params.get("lake") if hasattr(test, "callspec") else None
        if place in ("bucket", "seaweed") or "seaweed" in test.fixturenames:
            test.add_marker(pytest.mark.xdist_group("seaweed"))


@pytest.fixture(scope="session")
def single(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("single"), http=False) as cluster:
        yield cluster
