"""A kubelet and its runtime, in namespaces of their own."""

import ctypes
import os
import shutil
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Literal

from ...cluster import Cluster, is_stock
from ...crashes import CrashMonitor
from ...kinds import url
from ...shapes import create
from ...values import Object, condition, text
from ...wait import HarnessError, wait_for
from .images import image, image_archive
from .servers import NODE_IP, PROBE_PORT, ProbeHandler, RelayHandler, Server
from .shims import watching_shims

Runtime = Literal["containerd", "embedded"]

ISOLATED = Path(__file__).parents[5] / ".ci" / "lib" / "isolated"
POD_CIDR = "10.244.0.0/22"
GATES_ON_IN_1_36 = "--feature-gates=ContainerRestartRules=true,HostnameOverride=true,EnvFiles=true"
RESOLV_CONF = "nameserver 192.0.2.53\nsearch lan.test. cluster.local\noptions timeout:1 ndots:2\noptions timeout:3\n"
CONTAINERD_CONFIG = """version = 2
[plugins."io.containerd.internal.v1.opt"]
  path = "/var/lib/opt"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "{pause}"
  restrict_oom_score_adj = true
  disable_apparmor = true
  # The defaults of containerd 2.
  enable_unprivileged_ports = true
  enable_unprivileged_icmp = true
  cni = {{ bin_dir = "/usr/lib/cni", conf_dir = "{home}/cni" }}
"""


@dataclass
class Node:
    cluster: Cluster
    name: str
    kubelet: Path
    runtime: Runtime

    @property
    def home(self) -> Path:
        return self.cluster.home / self.name

    @property
    def reports(self) -> Path:
        """The node's /var/lib/reports."""
        return self.home / "lib" / "reports"

    @contextmanager
    def running(self) -> Iterator[None]:
        self.write_files()
        self.cluster.ensure(create("Node", self.name, spec={"podCIDR": POD_CIDR}))

        with ExitStack() as stack:
            log = stack.enter_context((self.home / "kubelet.log").open("wb"))
            pipe = subprocess.PIPE
            process = subprocess.Popen(self.command(), bufsize=0, cwd=self.home, stdin=pipe, stdout=pipe, stderr=log)
            stack.enter_context(process)
            if not is_stock(self.kubelet):
                monitor = CrashMonitor("kubelet", process, self.home / "kubelet.log")
                self.cluster.monitors.append(monitor)
                stack.callback(monitor.expect_exit, 0)
                stack.enter_context(watching_shims(self.home))

            if not (process.stdin and process.stdout and process.stdout.readline()):
                raise self.failure()

            with ThreadPoolExecutor(1) as thread:
                servers = thread.submit(self.listen, process.pid).result()

            for server in servers:
                threading.Thread(target=stack.enter_context(server).serve_forever, daemon=True).start()
                stack.callback(server.shutdown)

            process.stdin.write(b"\n")
            wait_for(self.name, lambda: self.is_ready(process))
            yield

    def listen(self, pid: int) -> list[Server]:
        """Moves this thread to a process's network namespace, and opens the node's servers there."""
        with open(f"/proc/{pid}/ns/net", "rb") as namespace:
            if ctypes.CDLL(None).setns(namespace.fileno(), 0):
                raise HarnessError("cannot enter the node's network namespace")

        relay = Server(("127.0.0.1", self.cluster.port), RelayHandler)
        return [relay, Server((NODE_IP, PROBE_PORT), partial(ProbeHandler, self.reports))]

    def is_ready(self, process: subprocess.Popen[bytes]) -> bool:
        if process.poll() is not None:
            raise self.failure()

        node = self.cluster.request("get", url("Node", name=self.name))[1]
        return condition(node, "Ready").get("status") == "True" and image("volume") in text(node)

    def failure(self) -> HarnessError:
        return HarnessError(f"{self.name} exited: {(self.home / 'kubelet.log').read_text()[-1000:]}")

    def command(self) -> list[str | Path]:
        flags = f"--config=config.json --kubeconfig=../admin.conf --hostname-override={self.name} --node-ip={NODE_IP}"
        flags += " --client-ca-file=../tls.crt --tls-cert-file=../server.crt --tls-private-key-file=../server.key"
        if self.runtime == "containerd":
            flags += " --container-runtime-endpoint=unix:///run/containerd/containerd.sock"

        if is_stock(self.kubelet):
            flags += f" {GATES_ON_IN_1_36} --protect-kernel-defaults --housekeeping-interval=1m"
            flags += " --volume-plugin-dir=/var/lib/volume-plugins --make-iptables-util-chains=false"

        script = Path(__file__).with_name("node.sh")
        return ["unshare", "--net", "--uts", "--ipc", ISOLATED, script, self.runtime, self.kubelet, *flags.split()]

    def write_files(self) -> None:
        addresses = {"type": "host-local", "subnet": POD_CIDR}
        network = {"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": addresses}]}

        (self.home / "cni").mkdir(parents=True)
        (self.home / "cni" / "pods.conflist").write_text(text(network))
        (self.home / "containerd.toml").write_text(CONTAINERD_CONFIG.format(pause=image("pause"), home=self.home))
        (self.home / "config.json").write_text(text(self.config()))
        (self.home / "resolv.conf").write_text(RESOLV_CONF)
        (self.home / "images.tar").write_bytes(image_archive())

    def config(self) -> Object:
        return {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "clusterDNS": ["192.0.2.54"],
            "clusterDomain": "cluster.local",
            "resolvConf": str(self.home / "resolv.conf"),
            "evictionHard": {"memory.available": "100Mi"},
            # Without a reservation, only ours keeps memory for the system, and every default size would differ.
            "systemReserved": {"memory": "256Mi"},
            "imageGCHighThresholdPercent": 100,
            "failSwapOn": False,
            "oomScoreAdj": 0,
            "maxPods": 250,
        }


def can_run_nodes() -> bool:
    return os.access("/var/lib", os.W_OK) and all(map(shutil.which, ("containerd", "busybox", "/usr/lib/cni/ptp")))
