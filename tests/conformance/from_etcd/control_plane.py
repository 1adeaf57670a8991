"""Kubernetes' API server, controller manager and scheduler. No kubelet runs, so Pods are scheduled and stay pending."""

import json
import math
import ssl
import subprocess
from pathlib import Path

from members import HOST, Flags, Processes, free_ports, wait_until

from from_etcd.balanced_move import INSTALLED, STEP_TIMEOUT
from from_etcd.servers import ENVIRONMENT, run
from from_etcd.traffic import REQUEST_ERRORS, BackgroundWriter, JsonConnection

KUBERNETES = INSTALLED / "kubernetes-1.34/bin"
# As kubeadm sets it. Without it, the watch of a quiet resource resumes at a compacted revision.
STORE_FLAGS = {"watch-progress-notify-interval": "5s"}
ELECTED_COMPONENTS = ("kube-controller-manager", "kube-scheduler")
PODS_PER_DEPLOYMENT = 50
PODS_PER_NODE = 100

CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
PODS = "/api/v1/namespaces/default/pods"


class ControlPlane(Processes):
    """The three components, with TLS and the default timeouts of leader election."""

    def __init__(self, folder: Path, certificates: Path) -> None:
        assert KUBERNETES.exists(), "Kubernetes is missing: install micromamba, and run deploy/setup.sh --etcd-move"
        folder.mkdir()
        super().__init__(logs=folder, cwd=folder, environment=ENVIRONMENT)
        self.deployments = 0
        self._folder = folder
        self._certificates = certificates
        self._port = free_ports(1)[0]
        self._components: dict[str, subprocess.Popen[bytes]] = {}
        self._write_credentials()

    def connect(self, timeout: float = 120) -> JsonConnection:
        tls = ssl.create_default_context(cafile=self._certificates / "ca.crt")
        tls.load_cert_chain(self._folder / "admin.crt", self._folder / "admin.key")
        return JsonConnection(self._port, tls, timeout)

    def start(self, endpoints: str, compaction_interval: str) -> None:
        flags: Flags = {
            "etcd-servers": endpoints,
            "etcd-cafile": self._certificates / "ca.crt",
            "etcd-certfile": self._certificates / "client.crt",
            "etcd-keyfile": self._certificates / "client.key",
            "etcd-compaction-interval": compaction_interval,
            "bind-address": HOST,
            "secure-port": self._port,
            "advertise-address": HOST,
            # Endpoints must not have a loopback address.
            "endpoint-reconciler-type": "none",
            "tls-cert-file": self._certificates / "server.crt",
            "tls-private-key-file": self._certificates / "server.key",
            "client-ca-file": "admin.crt",
            "authorization-mode": "RBAC",
            "service-cluster-ip-range": "10.1.0.0/24",
            "service-account-issuer": "conformance",
            "service-account-key-file": "admin.key",
            "service-account-signing-key-file": "admin.key",
            "disable-admission-plugins": "ServiceAccount,TaintNodesByCondition",
        }
        self._start_component("kube-apiserver", flags)

        def is_ready() -> bool:
            assert not self.exited(), "the API server has exited"
            return self.connect().open("GET", "/readyz").read() == b"ok"

        wait_until(is_ready, "the API server", 300, interval=0.5, retry_on=REQUEST_ERRORS)
        for name in ELECTED_COMPONENTS:
            self.start_elected(name)
        wait_until(self.leaders, "the elections", 120, interval=0.5, retry_on=REQUEST_ERRORS)

    def start_elected(self, name: str) -> None:
        flags: Flags = {"kubeconfig": "kubeconfig", "secure-port": 0, "kube-api-qps": 200, "kube-api-burst": 200}
        if name == "kube-controller-manager":
            flags = {**flags, "controllers": "deployment,replicaset,garbagecollector,namespace"}
        self._start_component(name, {**flags, "leader-elect": "true"})

    def exited(self) -> list[str]:
        """Returns the components that have ended. In production they would restart."""
        return [name for name, process in self._components.items() if process.poll() is not None]

    def leaders(self) -> list[tuple[str, str]]:
        """Returns the holder of each component's Lease, and the time of its election."""
        path = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"
        leases = [self.connect().call("GET", f"{path}/{name}")["spec"] for name in ELECTED_COMPONENTS]
        return [(lease["holderIdentity"], lease["acquireTime"]) for lease in leases]

    def cache_initializations(self) -> int:
        """Returns how often the API server has filled a watch cache by listing the store."""
        metrics = self.connect().open("GET", "/metrics").read().decode().splitlines()
        counts = [int(line.split()[-1]) for line in metrics if line.startswith("apiserver_watch_cache_initializations_total")]
        assert counts, "the API server does not count the initializations of its caches"
        return sum(counts)

    def create_pods(self, count: int) -> None:
        """Creates Nodes and Deployments, and waits until at least `count` Pods are scheduled."""
        api = self.connect()
        capacity = {"cpu": "64", "memory": "256Gi", "pods": "110"}
        for number in range(math.ceil(count / PODS_PER_NODE)):
            api.call("POST", "/api/v1/nodes", {"metadata": {"name": f"node-{number}"}, "status": {"capacity": capacity}})

        self.deployments = math.ceil(count / PODS_PER_DEPLOYMENT)
        for number in range(self.deployments):
            api.call("POST", DEPLOYMENTS, deployment(f"app-{number}"))
        self.wait_until_reconciled()

    def wait_until_reconciled(self) -> None:
        """Waits until each Deployment has its number of Pods, and each Pod has a Node."""
        api = self.connect()

        def is_reconciled() -> bool:
            assert not self.exited(), f"{self.exited()} exited"
            for item in api.call("GET", DEPLOYMENTS)["items"]:
                found = (item["status"].get("observedGeneration"), item["status"].get("replicas"))
                if found != (item["metadata"]["generation"], item["spec"]["replicas"]):
                    return False
            return not api.call("GET", f"{PODS}?fieldSelector=spec.nodeName%3D&limit=1")["items"]

        wait_until(is_reconciled, "the controllers and the scheduler", STEP_TIMEOUT, interval=3)

    def config_map_writer(self) -> BackgroundWriter:
        api = self.connect()
        api.call("POST", CONFIG_MAPS, {"metadata": {"name": "counter"}})

        def write(number: int) -> int:
            changed = api.call("PATCH", f"{CONFIG_MAPS}/counter", {"data": {"number": str(number)}})
            return int(changed["metadata"]["resourceVersion"])

        return BackgroundWriter(write, interval=0)

    def deployment_writer(self) -> BackgroundWriter:
        """Returns a writer that scales up to ten Deployments up and down, so that Pods are created and deleted."""
        api = self.connect()

        def write(number: int) -> int:
            turn, index = divmod(number, min(10, self.deployments))
            replicas = PODS_PER_DEPLOYMENT + (0 if turn % 2 else 2)
            changed = api.call("PATCH", f"{DEPLOYMENTS}/app-{index}", {"spec": {"replicas": replicas}})
            return int(changed["metadata"]["resourceVersion"])

        return BackgroundWriter(write, interval=0.25)

    def _start_component(self, name: str, flags: Flags) -> None:
        self._components[name] = self.spawn(name, [KUBERNETES / name, *(f"--{flag}={value}" for flag, value in flags.items())])

    def _write_credentials(self) -> None:
        request = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/O=system:masters/CN=admin"]
        run([*request, "-keyout", self._folder / "admin.key", "-out", self._folder / "admin.crt"])

        cluster = {"server": f"https://{HOST}:{self._port}", "certificate-authority": str(self._certificates / "ca.crt")}
        kubeconfig = {
            "clusters": [{"name": "local", "cluster": cluster}],
            "users": [{"name": "admin", "user": {"client-certificate": "admin.crt", "client-key": "admin.key"}}],
            "contexts": [{"name": "local", "context": {"cluster": "local", "user": "admin"}}],
            "current-context": "local",
        }
        (self._folder / "kubeconfig").write_text(json.dumps(kubeconfig))


def deployment(name: str) -> dict[str, object]:
    container = {
        "name": "app",
        "image": "registry.invalid/app:1",
        "ports": [{"containerPort": 8080}],
        "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}},
    }
    # With a grace period, a deleted Pod would wait for its kubelet.
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container], "terminationGracePeriodSeconds": 0}}
    spec = {"replicas": PODS_PER_DEPLOYMENT, "selector": {"matchLabels": {"app": name}}, "template": template}
    return {"metadata": {"name": name}, "spec": spec}
