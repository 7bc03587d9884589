"""The clusters that the tests of the HTTP port share. The larger ones end with their module, because heartbeats cost CPU time."""

import pytest
from purlin_cluster import Cluster


@pytest.fixture(scope="session")
def single(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("single")) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    """Two nodes, so that a caller's rights have to travel. Commands run as `admin`."""
    with Cluster(tmp_path_factory.mktemp("secure"), nodes=2, secure=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def three_nodes(tmp_path_factory):
    # A leader that moves back by itself would end a test's v2 consumer.
    with Cluster(tmp_path_factory.mktemp("three"), nodes=3, settings={"auto.leader.rebalance.enable": "false"}) as cluster:
        yield cluster


@pytest.fixture
def three(three_nodes):
    """A test may leave one node down."""
    three_nodes.heal()
    return three_nodes
