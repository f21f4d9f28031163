"""A mock of the resource, custom and external metrics APIs."""

import json
import ssl
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, unquote

from ...cluster import Cluster
from ...kinds import register_kind, url
from ...player import Player, step_type
from ...shapes import LONG_AGO, create
from ...values import Object, condition
from ...wait import HarnessError, wait_for

register_kind("APIService", "apiregistration.k8s.io/v1", cluster_scoped=True)

ADDRESS = "192.0.2.2"  # the API server does not call a Service on a loopback address
VERSIONS = {"metrics.k8s.io": "v1beta1", "custom.metrics.k8s.io": "v1beta2", "external.metrics.k8s.io": "v1beta1"}
LOADS: dict[tuple[Cluster, str], dict[str, int]] = {}  # each pod's load, by cluster and namespace
OBJECTS = ("services/s", "ingresses.networking.k8s.io/s", "endpoints/s", "metrics")


@step_type("metrics")
def set_loads(player: Player, loads: dict[str, int], factor: int) -> None:
    LOADS[player.cluster, player.namespace] = {pod: load * factor for pod, load in loads.items()}


def pod_metrics(name: str, load: int) -> Object:
    usage = {"cpu": f"{load * 999_999}n", "memory": f"{load}M"}
    containers = [{"name": container, "usage": usage} for container in ("c", "side")]
    return {"metadata": {"name": name}, "timestamp": LONG_AGO, "window": "15s", "containers": containers}


def metric_list(group: str, path: str, loads: dict[str, int]) -> Object | None:
    if group == "metrics.k8s.io":
        return {"kind": "PodMetricsList", "items": [pod_metrics(*each) for each in loads.items()] or None}

    subject, _, metric = path.rpartition("/")
    if metric == "absent" or subject not in ("", "pods/*", *OBJECTS):
        return None

    values = {"s": sum(loads.values())} if subject in OBJECTS else loads
    items = [{"describedObject": {"name": name}, "value": f"{load}m"} for name, load in values.items()]
    return {"kind": "MetricValueList" if subject else "ExternalMetricValueList", "items": items or None}


def respond(cluster: Cluster, target: str) -> Object | None:
    path, _, query = target.partition("?")
    match unquote(path).strip("/").split("/", 5):
        case ["apis", group, version]:
            resource = {"name": "pods", "singularName": "", "namespaced": True, "kind": "PodMetrics", "verbs": ["get"]}
            listing = {"groupVersion": f"{group}/{version}", "resources": [resource]}
            return {"apiVersion": "v1", "kind": "APIResourceList"} | listing
        case ["apis", group, version, "namespaces", namespace, rest]:
            selector = parse_qs(query).get("labelSelector" if "external" in group else "metricLabelSelector")
            factor = 2 if selector == ["factor=two"] else 1
            loads = {pod: load * factor for pod, load in LOADS.get((cluster, namespace), {}).items()}
            found = metric_list(group, rest, loads)
            return found and found | {"apiVersion": f"{group}/{version}"}

    return None


def new_server(cluster: Cluster) -> ThreadingHTTPServer:
    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        wbufsize = -1

        def handle(self) -> None:
            with suppress(OSError):
                super().handle()

        def do_GET(self) -> None:
            missing = {"apiVersion": "v1", "kind": "Status", "status": "Failure", "code": 404, "message": "unknown"}
            found = respond(cluster, self.path)
            body = json.dumps(found or missing).encode()

            self.send_response_only(200 if found else 404)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(cluster.home / "server.crt", cluster.home / "server.key")

    server = ThreadingHTTPServer((ADDRESS, 0), Handler)
    server.socket.listen(64)
    server.socket = tls.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    return server


def register(cluster: Cluster, port: int) -> None:
    cluster.ensure(create("Service", "metrics", spec={"type": "ExternalName", "externalName": ADDRESS}))
    service = {"namespace": "default", "name": "metrics", "port": port}
    spec = {"service": service, "insecureSkipTLSVerify": True, "groupPriorityMinimum": 100, "versionPriority": 100}

    for group, version in VERSIONS.items():
        name = f"{version}.{group}"
        cluster.ensure(create("APIService", name, spec=spec | {"group": group, "version": version}))
        path = url("APIService", name=name)
        wait_for(name, lambda: condition(cluster.request("get", path)[1], "Available").get("status") == "True", 60)


def add_address() -> None:
    links = json.loads(subprocess.check_output(["ip", "-json", "address"]))
    if any(link["ifname"] != "lo" and link["addr_info"] for link in links):
        raise HarnessError("the mock metrics API needs its own network namespace: use .ci/checks/differential")

    subprocess.run(["ip", "address", "replace", f"{ADDRESS}/32", "dev", "lo"], check=True)


@contextmanager
def metrics_api(cluster: Cluster) -> Iterator[None]:
    add_address()
    with new_server(cluster) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            register(cluster, server.server_port)
            yield
        finally:
            server.shutdown()
