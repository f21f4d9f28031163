"""One control plane."""

import http.client
import itertools
import json
import os
import re
import signal
import socket
import ssl
import subprocess
import threading
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import cached_property
from pathlib import Path
from typing import Any, NamedTuple

from .config import API_SERVER, CONTROLLERS, DEFAULT_CONFIG, GATES_ON_IN_1_35, SCHEDULER, ClusterConfig
from .crashes import Crash, CrashMonitor
from .fixtures import shared_objects
from .kinds import url
from .shapes import create, pod_spec
from .values import Object, Step, condition, dig, text, without_volatile_text
from .wait import HarnessError, StockStalled, wait_for

VERBS = {
    "get": ("GET", "json"),
    "create": ("POST", "json"),
    "update": ("PUT", "json"),
    "delete": ("DELETE", "json"),
    "merge": ("PATCH", "merge-patch+json"),
    "strategic": ("PATCH", "strategic-merge-patch+json"),
    "json": ("PATCH", "json-patch+json"),
    "apply": ("PATCH", "apply-patch+yaml"),
}
SYSTEM_ETCD = Path("etcd")
PORTS = iter(range(20000, 30000))  # below the ephemeral range, where a connection could take one before its server


class Response(NamedTuple):
    code: int
    headers: http.client.HTTPMessage
    content: bytes


class Event(NamedTuple):
    kind: str
    type: str
    reason: str
    message: str


class Cluster:
    """A control plane, a client for it, and a copy of its objects that watches keep current."""

    def __init__(self, binaries: Path, home: Path, rbac: bool, config: ClusterConfig = DEFAULT_CONFIG) -> None:
        self.config = config
        self.binaries = binaries
        self.home = home
        self.rbac = rbac
        self.port = free_port()
        self.store_url = f"http://127.0.0.1:{free_port()}"
        self.token = os.urandom(16).hex()
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.monitors: list[CrashMonitor] = []  # of the product's programs, including stopped ones
        self.objects: dict[str, dict[tuple[str, str], Object]] = defaultdict(dict)  # by namespace, kind and name
        self.changed_at: dict[str, float] = defaultdict(float)  # by namespace
        self.first_rejection: dict[str, str] = {}  # the scheduler's first message, by pod UID
        self.hashes: dict[str, dict[str, str]] = defaultdict(dict)  # template hash to image, by namespace
        self.events: dict[str, set[Event]] = defaultdict(set)  # by namespace
        self.closed = False
        self.watched: set[str] = set()
        self.heartbeats: list[float] = []  # when each answered heartbeat began
        self.local = threading.local()

        self.write_credentials()
        for name, content in config.files.items():
            (home / name).write_text(content)

        self.tls = ssl.create_default_context(cafile=home / "tls.crt")

    def write_credentials(self) -> None:
        self.home.mkdir(parents=True)
        request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=twin"
        for command in (
            f"{request}-ca -keyout ca.key -out tls.crt",
            f"{request} -keyout server.key -out server.crt -CA tls.crt -CAkey ca.key"
            " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE",
            "rsa -in ca.key -pubout -out ca.pub",
        ):
            subprocess.run(["openssl", *command.split()], cwd=self.home, check=True, capture_output=True)

        server = {"server": f"https://127.0.0.1:{self.port}", "certificate-authority": str(self.home / "tls.crt")}
        tokens = ""
        for user in ("admin", CONTROLLERS, SCHEDULER):
            group = "twin" if self.rbac and user != "admin" else "system:masters"
            tokens += f"{self.token}{user},system:{user},{user},{group}\n"
            config = {
                "apiVersion": "v1",
                "kind": "Config",
                "current-context": "twin",
                "clusters": [{"name": "twin", "cluster": server}],
                "users": [{"name": "twin", "user": {"token": self.token + user}}],
                "contexts": [{"name": "twin", "context": {"cluster": "twin", "user": "twin"}}],
            }
            (self.home / f"{user}.conf").write_text(text(config))

        (self.home / "tokens.csv").write_text(tokens)

    def flags(self, program: str, stock: bool) -> str:
        if program == API_SERVER:
            return (
                f"--etcd-servers={self.store_url} --bind-address=127.0.0.1 --secure-port={self.port} "
                "--advertise-address=192.0.2.1 --tls-cert-file=server.crt --tls-private-key-file=server.key "
                "--token-auth-file=tokens.csv --client-ca-file=tls.crt --authorization-mode=Node,RBAC "
                "--service-account-key-file=ca.pub --service-account-signing-key-file=ca.key "
                "--service-account-issuer=https://twin.test --service-cluster-ip-range=10.96.0.0/16,fd00:96::/112 "
            ) + (f"--enable-priority-and-fairness=false {GATES_ON_IN_1_35}" if stock else "--emulated-version=1.35")

        flags = f"--kubeconfig={program}.conf --leader-elect=false --secure-port=0 "
        if stock:
            flags += f"--kube-api-qps=1000 --kube-api-burst=1000 {GATES_ON_IN_1_35} "
            flags += "--vmodule=schedule_one=10 " if program == SCHEDULER else "--pvclaimbinder-sync-period=3s "

        if program == CONTROLLERS:
            flags += "--node-monitor-grace-period=24h --node-startup-grace-period=24h --root-ca-file=tls.crt "
            flags += f"--allocate-node-cidrs=false --use-service-account-credentials={text(self.rbac)}"

        return flags

    def spawn(self, name: str, binary: Path, flags: str) -> None:
        if self.closed:
            raise HarnessError("the cluster is closed")

        path = self.home / f"{name}.log"
        with path.open("ab") as log:
            offset = log.tell()
            command = [str(binary), *flags.split()]
            environment = os.environ | {"GOGC": "300"}
            process = subprocess.Popen(command, cwd=self.home, env=environment, stdout=log, stderr=log)

        self.processes[name] = process
        if binary != SYSTEM_ETCD and not is_stock(binary):
            self.monitors.append(CrashMonitor(binary.name, process, path, offset))

    def check_crashes(self) -> None:
        if crashes := [crash for monitor in self.monitors if (crash := monitor.poll())]:
            raise Crash("\n".join(crashes))

    @contextmanager
    def attributing_timeouts(self) -> Iterator[None]:
        """Turns a timeout into StockStalled if no program of the product has run in this cluster."""
        try:
            yield
        except TimeoutError as error:
            if self.monitors:
                raise

            raise StockStalled(str(error)) from error

    @cached_property
    def has_stock_controllers(self) -> bool:
        return is_stock(self.binaries / CONTROLLERS)

    def boot(self) -> None:
        stores = (self.binaries / name for name in ("kube-store", "etcd"))
        peer = f"http://127.0.0.1:{free_port()}"
        flags = (
            f"--data-dir=store --listen-client-urls={self.store_url} --advertise-client-urls={self.store_url} "
            f"--listen-peer-urls={peer} --initial-advertise-peer-urls={peer} --initial-cluster=default={peer} "
            "--unsafe-no-fsync"
        )
        self.spawn("store", next(filter(Path.exists, stores), SYSTEM_ETCD), flags)
        self.start(API_SERVER)

        for step in shared_objects():
            self.ensure(step)

        wait_for("the CRD", lambda: self.request("get", url("Widget"))[0] == 200)
        self.watch(["ReplicaSet"])
        threading.Thread(target=self.send_heartbeats, daemon=True).start()

    def prepare(self, programs: tuple[str, ...], kinds: str) -> None:
        """Runs exactly these programs beside the API server, and watches these kinds."""
        if not self.processes:
            self.boot()

        self.watch(kinds.split())
        for program in {CONTROLLERS, SCHEDULER} - set(programs):
            self.stop(program)

        with ThreadPoolExecutor() as pool:
            list(pool.map(self.start, programs))

    def send_heartbeats(self) -> None:
        """Keeps sending a change through a controller and a watch, to tell a settled cluster from a slow one."""
        for count in itertools.takewhile(lambda _: self.processes, itertools.count(1)):
            begun = time.monotonic()
            path = url("ReplicaSet", "default", "heartbeat")
            with suppress(OSError, http.client.HTTPException):
                sent = dig(self.request("merge", path, {"spec": {"minReadySeconds": count}})[1], "metadata.generation")
                while sent and self.processes:
                    time.sleep(0.3)
                    if (
                        dig(self.objects["default"].get(("ReplicaSet", "heartbeat")), "status.observedGeneration")
                        == sent
                    ):
                        self.heartbeats.append(begun)
                        break

            time.sleep(0.1)

    def start(self, program: str, binaries: Path | None = None) -> None:
        """Starts a program unless it runs, and waits until it works."""
        if program in self.processes:
            return

        binary = (binaries or self.binaries) / program
        stock = is_stock(binary)
        self.spawn(program, binary, self.config.command_line(program, self.flags(program, stock), stock=stock))

        def get(path: str) -> tuple[int, Object]:
            self.check_crashes()
            if self.processes[program].poll() is not None:
                raise HarnessError(f"{binary} exited: {(self.home / f'{program}.log').read_text()[-1000:]}")

            return self.request("get", path)

        name = f"probe-{time.monotonic_ns()}"
        probe = url("Pod", "default", name)
        if program == API_SERVER:
            wait_for(program, lambda: get("/readyz")[0] == 200)
        elif program == CONTROLLERS:
            owner = {"apiVersion": "v1", "kind": "Pod", "name": "gone", "uid": name}
            self.ensure(create("Pod", name, {"ownerReferences": [owner]}, spec=pod_spec()))
            wait_for(program, lambda: get(probe)[0] == 404)
        else:
            self.ensure(create("Pod", name, spec=pod_spec(nodeSelector={"no": "where"})))
            wait_for(program, lambda: dig(get(probe)[1], "status.conditions"))
            self.request("delete", probe)

    def stop(self, program: str) -> None:
        if process := self.processes.pop(program, None):
            for monitor in self.monitors:
                if monitor.process is process:
                    monitor.expect_exit(-signal.SIGKILL)

            process.kill()
            process.wait()

    def close(self) -> None:
        self.closed = True
        for program in reversed(list(self.processes)):
            self.stop(program)

    def headers(self, media: str) -> dict[str, str]:
        bearer = f"Bearer {self.token}admin"
        return {"Authorization": bearer, "Content-Type": f"application/{media}", "User-Agent": "twin"}

    def send(self, method: str, path: str, body: bytes | None, headers: Mapping[str, str]) -> Response:
        """Sends raw bytes with these headers; `headers()` has the administrator's."""
        kept = getattr(self.local, "connection", None)
        self.local.connection = None
        connection = kept or http.client.HTTPSConnection("127.0.0.1", self.port, context=self.tls, timeout=120)

        try:
            connection.request(method, path, body, headers)
            response = connection.getresponse()
        except (ConnectionError, ssl.SSLError):
            if kept:  # the server has closed an idle connection
                return self.send(method, path, body, headers)
            raise

        content = response.read()
        self.local.connection = connection
        return Response(response.status, response.headers, content)

    def request(self, verb: str, path: str, body: Any = None) -> tuple[int, Object]:
        method, media = VERBS[verb]
        encoded = None if body is None else json.dumps(body).encode()
        response = self.send(method, path, encoded, self.headers(media))
        return response.code, json.loads(response.content) if response.content.startswith(b"{") else {}

    def ensure(self, step: Step) -> None:
        """Creates the object of a `create` step, in the default namespace, unless it exists."""
        code, reply = self.request("create", url(step["kind"], "default"), step["body"])
        if code not in (201, 409):
            raise HarnessError(f"{step}: {reply}")

    def items(self, kind: str, namespace: str = "") -> list[Object]:
        return list(self.request("get", url(kind, namespace))[1]["items"])

    def watch(self, kinds: Iterable[str]) -> None:
        for kind in set(kinds) - self.watched:
            self.watched.add(kind)
            threading.Thread(target=self.follow, args=[kind], daemon=True).start()

    def follow(self, kind: str) -> None:
        version = "0"
        while self.processes:
            with suppress(OSError, http.client.HTTPException, ValueError):
                connection = http.client.HTTPSConnection("127.0.0.1", self.port, context=self.tls)
                connection.request("GET", f"{url(kind)}?watch=1&resourceVersion={version}", None, self.headers("json"))
                for event in map(json.loads, connection.getresponse()):
                    version = dig(event, "object.metadata.resourceVersion", "0")
                    if event.get("type") in ("ADDED", "MODIFIED", "DELETED"):
                        self.record(kind, event["object"], gone=event["type"] == "DELETED")

            time.sleep(0.5)

    def record(self, kind: str, item: Object, gone: bool) -> None:
        if kind == "Event":
            self.record_event(item)
            return

        meta = item["metadata"]
        meta.pop("managedFields", None)
        namespace = meta.get("namespace") or meta["name"].split("-")[0]
        if message := condition(item, "PodScheduled").get("message"):
            self.first_rejection.setdefault(meta["uid"], message)

        if kind == "ControllerRevision" or (kind == "ReplicaSet" and dig(meta, "labels.pod-template-hash")):
            image = dig(item.get("data", item), "spec.template.spec.containers")[0]["image"]
            self.hashes[namespace][meta["name"].split("-")[-1]] = f"<{image}>"

        if gone:
            self.objects[namespace].pop((kind, meta["name"]), None)
        elif meta["name"] != "kube-root-ca.crt":
            self.objects[namespace][kind, meta["name"]] = item

        if namespace != "default":
            self.changed_at[namespace] = time.monotonic()

    def record_event(self, item: Object) -> None:
        """Keeps distinct events. A repeated one is no change, or a retrying controller would never settle."""
        involved = item["involvedObject"]
        namespace = involved.get("namespace") or involved.get("name", "").split("-")[0]
        message = without_volatile_text(item.get("message", ""))
        event = Event(involved.get("kind", ""), item.get("type", ""), item.get("reason", ""), message)

        if namespace != "default" and event not in self.events[namespace]:
            self.events[namespace].add(event)
            self.changed_at[namespace] = time.monotonic()

    def node_scores(self, namespace: str, pod: str) -> dict[str, int]:
        """Reads the total scores from the log of a stock scheduler."""
        with (self.home / f"{SCHEDULER}.log").open("rb") as log:
            log.seek(max(0, log.seek(0, os.SEEK_END) - 200_000))
            pattern = rf'final score for pod".* pod="{namespace}/{pod}".* node="(\S+)" score=(\d+)'
            return {node: int(score) for node, score in re.findall(pattern, log.read().decode(errors="replace"))}


def free_port() -> int:
    for port in PORTS:
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port

    raise HarnessError("no free port is left")


def is_stock(binary: Path) -> bool:
    with binary.open("rb") as file:
        return b"Go\0\0" in file.read(8192)  # the ELF note of the Go linker
