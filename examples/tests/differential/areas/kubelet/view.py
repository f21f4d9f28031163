"""The compared parts of a pod: its status, its events and its containers' reports."""

import json
import re
from collections import defaultdict
from functools import lru_cache

from ...values import Object, dig, text, without_volatile_text
from .player import PROBES, STATUS_LISTS, PodPlayer, cannot_start
from .reports import ContainerReport

EVENT_BURST = 25  # a kubelet drops a pod's further events of one type
PREFIXED_CAPABILITIES = [("add", "CAP_IPC_LOCK", "14"), ("drop", "CAP_SETUID", "7")]
IMAGE_USER = 1234  # of the image whose USER has a group
TERMINAL_MESSAGE_LENGTH = 2048 - 80  # the limit for a message from the log, less one byte for each of its lines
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
    if dig(pod, "spec.hostNetwork"):
        mark(status, "podIP", "OnHostNetwork")
        mark(status, "podIPs", "OnHostNetwork")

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
    for name, container in player.containers().items():
        if container.get("tty"):
            separate_carriage_returns(result[f"container {name}"]["status"])

        mark_container(result, name)
        mark_security_context(result[f"container {name}"], container, pod)
        if dig(pod, "spec.hostIPC"):
            mark(dig(result, f"container {name}.sees.mounts", {}), "/dev/shm", "WithHostIPC")

    conditions = result.get("deleted", result)["status"]["conditions"]
    if dig(conditions, "PodReadyToStartContainers.status") == "False":
        mark(conditions, "PodReadyToStartContainers", "WhileFalse")

    if has_only_stopped_sidecars_left(result):
        mark(conditions, "Initialized", "AfterSidecarStopped")

    mark(result, "deleted", f"While{player.phase_at_deletion}")
    if status.get("message", "").startswith("Pod was rejected"):
        result = {"rejected": result}

    return {"events": event_view(player), "at-rest": player.is_at_rest()} | result


def mark(view: Object, key: str, circumstance: str) -> None:
    """Adds a circumstance to a key, so that a pattern of intended.toml applies only then."""
    if key in view:
        view[key + circumstance] = view.pop(key)


def mark_container(view: Object, name: str) -> None:
    container = view[f"container {name}"]
    if "deleted" in view:
        mark(dig(container, "status.state", {}), "waiting", "WhenDeleted")

    # Stock keeps one dead instance of a container, and none in a deleted pod.
    if dig(container, "status.restartCount") and ("deleted" in view or dig(container, "status.state.terminated")):
        mark(dig(container, "status.lastState", {}), "terminated", "AndRemovable")

    modes = dig(container, "sees.modes", {})
    for path in [each for each in modes if each.endswith("/token") and "container debug" in view]:
        mark(modes, path, "WhileDebugged")


def mark_security_context(view: Object, container: Object, pod: Object) -> None:
    context = dig(pod, "spec.securityContext", {}) | container.get("securityContext", {})
    process = dig(view, "sees.process", {})
    ids = [set(map(int, process.get(key, "").split())) for key in ("Uid", "Gid", "Groups")]

    as_root = " as root" if ids[0] == {0} else ""
    for action, name, bit in PREFIXED_CAPABILITIES:
        if name in dig(context, f"capabilities.{action}", []):
            mark(dig(view, "sees.capabilities", {}), bit, f" after {action} {name}{as_root}")

    if context.get("privileged"):
        mark(dig(view, "sees.mounts", {}), "/sys/fs/cgroup", "WhilePrivileged")

    user = dig(view, "status.user.linux")
    if user and process and ids != [{user["uid"]}, {user["gid"]}, set(user.get("supplementalGroups", []))]:
        mark(view["status"], "user", "UnlikeProcess")

    if not context.keys() & {"runAsUser", "runAsGroup"}:
        origin = "FromImageAndFsGroup0" if context.get("fsGroup") == 0 else "FromImage"
        for kind in (*PROBES, "postStart", "preStop"):
            mark(view.get(kind, {}), "identity", origin)

        if ids[0] == {IMAGE_USER}:
            mark(process, "Gid", origin)
            mark(process, "Groups", origin)


def separate_carriage_returns(status: Object) -> None:
    """Makes the line ends of a terminal's log one difference. They also move the start of a truncated message."""
    for state in ("state", "lastState"):
        terminated = dig(status, f"{state}.terminated", {})
        if message := terminated.get("message"):
            terminated["carriageReturnsFromTerminal"] = "\r\n" in message
            terminated["message"] = message.replace("\r\n", "\n")[-TERMINAL_MESSAGE_LENGTH:]


def has_only_stopped_sidecars_left(view: Object) -> bool:
    """Tells whether every init container has completed and every sidecar has run, and one of these has stopped."""
    inits = [each["status"] for key, each in view.items() if key.startswith("container init")]
    sidecars = [each["status"] for key, each in view.items() if key.startswith("container sidecar")]
    return (
        all(dig(each, "state.terminated.exitCode") == 0 for each in inits)
        and all("containerID" in each for each in sidecars)
        and any(dig(each, "state.terminated") or each.get("lastState") for each in sidecars)
    )


def normalized(player: PodPlayer, source: str) -> str:
    source = without_volatile_text(source.replace(player.api.namespace, "$NS"))
    for pattern, placeholder in VOLATILE_TEXT:
        source = pattern.sub(placeholder, source)

    return source


def status_view(status: Object) -> Object:
    return status | {"restartCount": "<rising>"} if cannot_start(status) and status["restartCount"] else status


def event_view(player: PodPlayer) -> Object:
    """Returns the distinct messages by type, reason and container."""
    counts = {level: player.log.count(player.api.namespace, level) for level in ("Normal", "Warning")}
    return {level: messages_by_reason(player, level) for level in counts} | {"note": counts}


def messages_by_reason(player: PodPlayer, level: str) -> Object:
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

        if event["reason"] == "Killing" and player.has_ended_by_itself():
            subject += "InFinishedPod"  # for intended.toml

        messages[f"{event['reason']} {subject}"].add(normalized(player, message))

    return {key: sorted(each) if len(each) > 1 else each.pop() for key, each in messages.items()}


def drop_incomparable(*views: Object) -> None:
    """Drops throttled events, and the readable files of containers whose identities already differ."""
    for name in views[0]:
        if len({text(dig(view, f"{name}.sees.process")) for view in views}) > 1:
            for view in views:
                dig(view, f"{name}.sees", {}).pop("contents", None)

    for level in ("Normal", "Warning"):
        # A flood of the product's alone does not excuse the events that it loses.
        stock, product = (view["events"]["note"].pop(level) for view in views)
        if max(stock, product) >= EVENT_BURST and stock >= EVENT_BURST // 2:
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
