"""Tells a settled node from a slow one, by running a pod on it."""

import threading
import time

from ...shapes import call, create, pod_spec
from ...values import dig
from ...wait import HarnessError, wait_for
from .images import image
from .player import PodPlayer


class Canary:
    def __init__(self, players: list[PodPlayer]) -> None:
        self.players = players
        self.lock = threading.Lock()
        self.begun = 0.0

        for player in players:
            player.api.enter()

    def wait(self) -> None:
        """Returns once each node has reported the status and events of a pod that is newer than this call."""
        called = time.monotonic()
        with self.lock:
            if self.begun < called:
                self.begun = time.monotonic()
                self.run(f"canary-{time.monotonic_ns()}")

    def run(self, name: str) -> None:
        containers = [{"name": "c", "image": image("root"), "command": ["id"]}]
        for player in self.players:
            spec = pod_spec(containers=containers, nodeName=player.node.name, hostNetwork=True, restartPolicy="Never")
            player.api.must(create("Pod", name, spec=spec))

        wait_for("the canary pods", lambda: all(has_run(player, name) for player in self.players))
        for player in self.players:
            player.api.must(call("delete", "Pod", name))


def has_run(player: PodPlayer, name: str) -> bool:
    if player.api.cluster.closed:
        raise HarnessError("the cluster is closed")

    player.api.cluster.check_crashes()
    pod = player.api.cluster.objects[player.api.namespace].get(("Pod", name))
    reasons = {event["reason"] for event in player.events() if event["involvedObject"]["name"] == name}
    return dig(pod, "status.phase") == "Succeeded" and "Started" in reasons
