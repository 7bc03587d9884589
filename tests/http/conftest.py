"""The clusters that the tests of the HTTP port share."""

import pytest
from purlin_cluster import Cluster


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items: list[pytest.Function]) -> None:
    """A cluster lives from its first test to the end, and its heartbeats cost CPU time, so the larger ones start last."""
    items.sort(key=lambda test: ("three_nodes" in test.fixturenames, "secure" in test.fixturenames))


@pytest.fixture(scope="session")
def single(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("single")) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def secure(tmp_path_factory):
    """Two nodes, so that a caller's rights have to travel. Commands run as `admin`."""
    with Cluster(tmp_path_factory.mktemp("secure"), nodes=2, secure=True) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def three_nodes(tmp_path_factory):
    # A leader that moves back by itself would end a test's v2 consumer.
    with Cluster(tmp_path_factory.mktemp("three"), nodes=3, settings={"auto.leader.rebalance.enable": "false"}) as cluster:
        yield cluster


@pytest.fixture
def three(three_nodes):
    """A test may leave one node down."""
    three_nodes.heal()
    return three_nodes
