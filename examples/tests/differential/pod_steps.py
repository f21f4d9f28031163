"""Steps that act on pods, as a kubelet or a user would."""

import time
from typing import Any

from .normalize import scrubbed
from .player import Player, step_type
from .shapes import ANY_POD, LONG_AGO, REQUIRED
from .values import Object, Step, dig, text


def pods(action: Any, among: str = "", pick: Any = None, body: Any = None) -> Step:
    return {"do": "pods", "action": action, "among": among, "pick": pick, "body": body}


REAP = pods("reap", "terminating")
ALL_READY = pods("ready", "new unready fresh")
ONE_READY = pods("ready", "new unready fresh", ANY_POD)
POD_FAILURE = pods(("unready", "unready", "fresh", "delete", "exit1"), pick=ANY_POD)


@step_type("pods")
def act_on_pods(
    player: Player, action: str, among: str = "", pick: int | str | None = None, body: Any = None
) -> list[Object]:
    """Acts on the pods in the states `among` (default: alive): on all, the one named, or the nth."""
    states = (among or "new ready fresh unready restarted").split()
    pods = [pod for pod in ordered_pods(player) if pod_state(pod) in states]
    if isinstance(pick, str):
        pods = [pod for pod in pods if pod["metadata"]["name"] == pick]
    elif pick is not None and pods:
        pods = [pods[pick % len(pods)]]

    if action == "ready":
        player.state["pods made ready"] = len(pods)

    responses = [act(player, pod, action, body) for pod in pods]
    return [response | {"object": None} for response in responses if action == "evict"]


def act(player: Player, pod: Object, action: str, body: Any) -> Object:
    name = pod["metadata"]["name"]
    if action in ("delete", "merge"):
        return player.call(action, "Pod", name, body)

    if action == "evict":
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        return player.call("create", "Pod", f"{name}/eviction", eviction | (body or {}))

    if action == "reap":
        if dig(pod, "metadata.finalizers") and dig(pod, "status.phase") not in ("Succeeded", "Failed"):
            act(player, pod, body or "exit143", None)

        return player.call("delete", "Pod", name, {"gracePeriodSeconds": 0})

    if not dig(pod, "spec.nodeName") and node_of(pod):
        bind(player, name, node_of(pod))

    return player.call("strategic", "Pod", f"{name}/status", {"status": pod_status(pod, action) | (body or {})})


def bind(player: Player, name: str, node: str) -> None:
    binding = {"apiVersion": "v1", "kind": "Binding", "metadata": {"name": name}, "target": {"name": node}}
    player.call("create", "Pod", f"{name}/binding", binding)


def pod_state(pod: Object) -> str:
    """Names what the kubelet last reported (see pod_status), or "new", "terminating" or "done"."""
    if dig(pod, "metadata.deletionTimestamp"):
        return "terminating"

    return "done" if dig(pod, "status.phase") in ("Succeeded", "Failed") else str(dig(pod, "status.message", "new"))


def pod_status(pod: Object, state: str) -> Object:
    """Makes a kubelet's report: "ready", "fresh" (ready just now), "unready", "restarted", "evicted" or "exitN"."""
    code = 137 if state == "evicted" else int(state[4:]) if state.startswith("exit") else None
    ready = state in ("ready", "fresh")
    since = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()) if state == "fresh" else LONG_AGO
    conditions = [{"type": "Ready", "status": str(ready), "lastTransitionTime": since}]

    if state == "evicted":
        conditions.append({"type": "DisruptionTarget", "status": "True", "reason": "TerminationByKubelet"})

    ended = {"terminated": {"exitCode": code, "finishedAt": LONG_AGO}}
    restarts = dig(pod, "status.containerStatuses", [{}])[0].get("restartCount", 0) + (state == "restarted")
    container = {"ready": ready, "restartCount": restarts, "state": {"running": {}} if code is None else ended}
    return {
        "phase": {None: "Running", 0: "Succeeded"}.get(code, "Failed"),
        "message": state,
        "conditions": conditions,
        "containerStatuses": [container | {"name": each["name"]} for each in pod["spec"]["containers"]],
    }


def node_of(pod: Object) -> str:
    """Returns the node that a pod is bound to or, like a DaemonSet's, pinned to."""
    terms = dig(pod, f"spec.affinity.nodeAffinity.{REQUIRED}.nodeSelectorTerms", [{}])
    return str(dig(pod, "spec.nodeName") or terms[0].get("matchFields", [{"values": [""]}])[0]["values"][0])


def pod_summary(player: Player, pod: Object) -> str:
    meta = pod["metadata"]
    status = pod["status"]
    traits = [meta["name"], meta.get("labels"), pod_state(pod), status.get("message"), status.get("containerStatuses")]
    conditions = sorted(condition["type"] for condition in status.get("conditions", []))
    return text(scrubbed(player, [*traits, meta.get("annotations"), meta.get("finalizers"), conditions]))


def ordered_nodes(player: Player) -> list[str]:
    """Orders nodes by what they are and hold, since a DaemonSet may start on any of several alike."""

    def traits(node: Object) -> str:
        name = node["metadata"]["name"]
        pods = sorted(pod_summary(player, pod) for pod in player.all("Pod") if node_of(pod) == name)
        return text([dig(node, "metadata.labels.pool"), dig(node, "spec.taints"), pods, name])

    return [node["metadata"]["name"] for node in sorted(player.all("Node"), key=traits)]


def ordered_pods(player: Player) -> list[Object]:
    """Orders pods alike on both clusters, whatever their generated names."""
    ranks = {name: rank for rank, name in enumerate(ordered_nodes(player) if player.all("DaemonSet") else [])}
    return sorted(player.all("Pod"), key=lambda pod: (pod_summary(player, pod), ranks.get(node_of(pod), -1)))
