"""The compared parts of a pod: its status, its events and its containers' reports."""

import json
import re
from collections import defaultdict
from functools import lru_cache

from ...values import Object, dig, text, without_volatile_text
from .player import PROBES, STATUS_LISTS, PodPlayer, cannot_start
from .reports import ContainerReport

EVENT_BURST = 25  # a kubelet drops a pod's further events of one type
VOLATILE_TEXT = [
    (re.compile(r"\w+://[0-9a-f]{16,}|(?<!sha256:)\b[0-9a-f]{64}\b"), "<id>"),
    (re.compile(r"10\.244\.\d+\.\d+"), "<pod-ip>"),
    (re.compile(r"(stock|product)-node"), "<node>"),
    (re.compile(r"(kube-(probe|lifecycle))/1\.\d+"), r"\1/<version>"),
    (re.compile(r"back-off \w+ restarting"), "back-off <delay> restarting"),
    (re.compile(r"(used|requested): \d+"), r"\1: <amount>"),
]
# These messages changed after 1.34.
REWORDED = [
    (re.compile(r"^Created container:? \w+$"), "Container created"),
    (re.compile(r"^Started container:? \w+$"), "Container started"),
    (re.compile(r"already present on machine$"), "already present on machine and can be accessed by the pod"),
]


def pod_view(player: PodPlayer) -> Object:
    pod = player.pod
    status = {key: value for key, value in pod.get("status", {}).items() if key not in STATUS_LISTS}
    status["conditions"] = {each["type"]: each for each in status.get("conditions", [])}
    view: Object = {"status": status}
    if dig(pod, "metadata.deletionTimestamp"):
        view = {"deleted": view}  # for intended.toml

    for name in player.containers():
        view[f"container {name}"] = {"status": status_view(player.status(name))} | report_view(player.report(name))

    # A short grace period may end before the containers have stopped in order.
    # Sidecars do not wait for init or ephemeral containers.
    stopped = player.report("").folder / "stopped"
    if player.has_long_grace_period() and stopped.exists():
        view["stop-order"] = re.sub(r"(?<=app)\d|(debug|init\d)\n", "", stopped.read_text()).replace("\n", " ")

    result: Object = json.loads(normalized(player, text(view)))
    for name in player.containers():
        state = dig(result[f"container {name}"], "status.state", {})
        if "deleted" in result and "waiting" in state:
            state["waitingWhenDeleted"] = state.pop("waiting")  # for intended.toml

        modes = dig(result[f"container {name}"], "sees.modes", {})
        for path in [each for each in modes if each.endswith("/token") and "container debug" in result]:
            modes[f"{path}WhileDebugged"] = modes.pop(path)  # for intended.toml

    if status.get("message", "").startswith("Pod was rejected"):
        result = {"rejected": result}

    return {"events": event_view(player), "at-rest": player.is_at_rest()} | result


def normalized(player: PodPlayer, source: str) -> str:
    source = without_volatile_text(source.replace(player.api.namespace, "$NS"))
    for pattern, placeholder in VOLATILE_TEXT:
        source = pattern.sub(placeholder, source)

    return source


def status_view(status: Object) -> Object:
    return status | {"restartCount": "<rising>"} if cannot_start(status) and status["restartCount"] else status


def event_view(player: PodPlayer) -> Object:
    """Returns the distinct messages by type, reason and container."""
    return {level: messages_by_reason(player, level) for level in ("Normal", "Warning")}


def messages_by_reason(player: PodPlayer, level: str) -> Object | None:
    if player.log.count(player.api.namespace, level) >= EVENT_BURST:
        return None

    messages: dict[str, set[str]] = defaultdict(set)
    for event in (each for each in player.events() if each["type"] == level):
        message = event.get("message", "").removeprefix("(combined from similar events): ")
        for pattern, wording in REWORDED:
            message = pattern.sub(wording, message)

        subject = dig(event, "involvedObject.fieldPath", "pod").removeprefix("spec.")
        if message == "Readiness probe failed: " and player.has_event("Killing", subject):
            continue  # the probe was killed with its container, before it wrote anything

        is_about_sandbox = event["reason"] == "DNSConfigForming" or "failed to construct FQDN" in message
        if is_about_sandbox and player.has_event("FailedMount") and not player.has_event("Pulled"):
            subject = "unmounted"  # for intended.toml

        if event["reason"] == "FailedToRetrieveImagePullSecret" and not player.has_event("Pulling"):
            subject = "unpulled"  # for intended.toml

        messages[f"{event['reason']} {subject}"].add(normalized(player, message))

    return {key: " & ".join(sorted(each)) for key, each in messages.items()}


def drop_incomparable(*views: Object) -> None:
    """Drops throttled events, and the readable files of containers whose groups already differ."""
    for name in views[0]:
        if len({dig(view, f"{name}.sees.process.Groups") for view in views}) > 1:
            for view in views:
                dig(view, f"{name}.sees", {}).pop("contents", None)

    for level in ("Normal", "Warning"):
        if any(view["events"][level] is None for view in views):
            for view in views:
                view["events"][level] = None


def report_view(report: ContainerReport) -> Object:
    view: Object = {"journal": " ".join(report.read("journal").split())}
    for kind in (*PROBES, "postStart", "preStop"):
        if content := report.read(kind):
            view[kind] = by_key(content.splitlines(), ": ")

    for section in (report.read("process") + report.read("files")).split("\n## ")[1:]:
        title, _, content = section.partition("\n")
        view.setdefault("sees", {})[title] = section_view(title, content)

    return view


@lru_cache(maxsize=1024)
def section_view(title: str, content: str) -> Object | str:
    match title:
        case "arguments":
            return content
        case "environment":
            return by_key(content.split("\0"), "=")
        case "capabilities":
            masks = {key: int(mask, 16) for key, mask in re.findall(r"Cap(\w+):\t(\w+)", content)}
            return by_key([f"{bit}:{key}" for bit in range(64) for key in masks if masks[key] >> bit & 1], ":")
        case "mounts":
            return by_key([mount_summary(line.split()) for line in content.splitlines() if " - " in line], " ")

    # Stock writes the resolver's options in random order.
    content = re.sub(r"(?<=resolv.conf:options ).*", lambda found: " ".join(sorted(found[0].split())), content)

    # Only the order of lines with the same keyword matters to a resolver.
    content = re.sub(r"resolv.conf:(search|nameserver|options) ", r"resolv.conf \1:", content)
    return by_key(content.splitlines(), ":")


def mount_summary(fields: list[str]) -> str:
    """Returns the path, options, propagation, filesystem and size from a line of mountinfo."""
    dash = fields.index("-")
    propagation = [field.partition(":")[0] for field in fields[6:dash]]
    return " ".join([*fields[4:6], *propagation, fields[dash + 1], *re.findall(r"size=\w+", fields[-1])])


def by_key(lines: list[str], separator: str) -> Object:
    values: dict[str, list[str]] = defaultdict(list)
    for line in filter(None, lines):
        key, _, value = line.partition(separator)
        values[key].append(value)

    return {key: " & ".join(each) for key, each in values.items()}
