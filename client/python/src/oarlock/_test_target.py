"""Keeps clients away from the cluster that the environment names, once `oarlock.testing` is imported."""

from ._errors import Invalid
from ._settings import ClusterSettings, LoginSettings, Settings, TlsSettings, parse_endpoint, split_endpoints, variable

# The value of OARLOCK_ENDPOINTS while no test cluster runs. No DNS server resolves the domain `invalid`.
NO_CLUSTER = "no-test-cluster.invalid:2379"

# None outside of tests; otherwise the endpoint of the newest test cluster, or `NO_CLUSTER`.
endpoint: str | None = None


def is_from_environment(given: ClusterSettings) -> bool:
    """Also recognizes a program that passes OARLOCK_ENDPOINTS on, unless that names a test cluster already."""
    if given.endpoints is None:
        return True
    return endpoint in (None, NO_CLUSTER) and given.endpoints == split_endpoints(variable("ENDPOINTS") or "")


def redirected(settings: Settings, target: str) -> Settings:
    if target == NO_CLUSTER:
        raise Invalid(
            "oarlock.testing is imported, so this client does not use the cluster that the environment names. "
            "Use the fixture oarlock_cluster or a Cluster, or give the client endpoints of its own"
        )
    endpoints = (parse_endpoint(target, "http"),)
    return settings._replace(endpoints=endpoints, tls=TlsSettings(), login=LoginSettings(), lineage=None)
