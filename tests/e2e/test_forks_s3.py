"""A cluster and its copy reach one bucket of MinIO."""

import pytest

from .harness import copies
from .harness.stores import Minio


@pytest.mark.parametrize(("nodes", "options"), [(1, ""), (3, ""), (1, "&conditional_writes=false")])
def test_a_cluster_returns_after_its_copy_has_written(nodes, options):
    with Minio() as store:
        copies.check_original_returns(store.url("forks") + options, nodes)
