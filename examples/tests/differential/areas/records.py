"""The audit events and the metrics that a request leaves."""

import http.client
import json
import re
import time
import uuid
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from random import Random
from typing import Any

from ..area import Area
from ..cluster import VERBS, Cluster
from ..config import API_SERVER, ClusterConfig
from ..kinds import API_VERSIONS, register_kind, url
from ..normalize import scrubbed
from ..player import Player, step_type
from ..shapes import create, manifest, pod_spec, template
from ..values import Object, Shape, dig
from ..views import whole_response
from ..wait import wait_for
from .extensions.mock import SERVERS, serve_webhooks
from .wire.view import causes_view

register_kind("PodTemplate", "v1")
WEBHOOKS = "ValidatingWebhookConfiguration"

AUDIT_POLICY = {
    "apiVersion": "audit.k8s.io/v1",
    "kind": "Policy",
    "omitManagedFields": True,
    "rules": [
        {"level": "RequestResponse", "resources": [{"group": "twin.test"}]},
        {"level": "Request", "resources": [{"resources": ["podtemplates", "podtemplates/*"]}], "omitStages": ["RequestReceived"]},
        {"level": "Metadata", "resources": [{"resources": ["pods", "pods/*"]}]},
        {"level": "Metadata", "nonResourceURLs": ["/livez", "/version"]},
    ],
}
AUDITED = ClusterConfig(
    flags={API_SERVER: "--audit-policy-file=audit.json --audit-log-path=audit.log"},
    files={"audit.json": json.dumps(AUDIT_POLICY)},
)

METRIC = re.compile(
    r"^(apiserver_(?:request_total|request_terminations_total|request_(?:sli_)?duration_seconds_count"
    r"|response_sizes_count))\{(.*)\} (\S+)$",
    re.MULTILINE,
)
COMPARED_SERIES = re.compile(r'resource="(podtemplates|widgets|pods|/livez)"')
CONTENTS = {"PodTemplate": {"template": template()}, "Widget": {"spec": {"replicas": 1}}, "Pod": {"spec": pod_spec()}}
CALLERS: Shape = ({},) * 6 + ({"Impersonate-User": "ann"}, {"Authorization": "Bearer wrong"})


def request(verb: str, kind: str, name: Any = "", body: Any = None, query: Any = "") -> Object:
    return {"do": "recorded", "verb": verb, "kind": kind, "name": name, "body": body, "query": query, "headers": CALLERS}


def records(rng: Random) -> Iterator[Shape]:
    kind = rng.choice(list(CONTENTS))
    name = ("a", "a", "a", "b")
    body = manifest(kind, "a", **CONTENTS[kind])
    labels = {"metadata": {"labels": {"a": ("1", "2", "not valid")}}}
    dry_run = ("", "", "dryRun=All")
    selector = ("", "limit=1", "fieldSelector=metadata.name%3Da", "labelSelector=a", "labelSelector=%3D")

    writes = (
        request("create", kind, body=body, query=dry_run),
        request("create", kind, body=body | {"metadata": {"name": ("b", "B_")}}),
        request("update", kind, "a", body, dry_run),
        request("merge", kind, name, labels, dry_run),
        request("json", kind, name, [{"op": "add", "path": "/metadata/labels", "value": {}}]),
        request("apply", kind, "a", body, "fieldManager=twin&force=true"),
        request("delete", kind, (name, name, ""), query=dry_run),
    )
    reads = (
        request("get", kind, name),
        request("get", kind, ("a/status", "a/scale" if kind == "Widget" else "a/log" if kind == "Pod" else "a")),
        request("get", kind, query=selector) | {"everywhere?": True},
        request("get", kind, query=("watch=1&timeoutSeconds=1", "watch=1&timeoutSeconds=1&fieldSelector=metadata.name%3Da")),
        {"do": "recorded", "path": ("/livez", "/version"), "headers": CALLERS},
    )

    yield writes[0] | {"query": "", "headers": {}}
    yield from [(writes, writes, reads, reads)] * 12
    if rng.random() < 0.3:
        yield {"do": "abandoned", "kind": kind, "body": manifest(kind, "slow", {"labels": {"slow": "$NS"}}, **CONTENTS[kind])}


@step_type("recorded")
def recorded(
    player: Player,
    headers: dict[str, str],
    verb: str = "get",
    kind: str = "",
    name: str = "",
    body: Any = None,
    query: str = "",
    path: str = "",
    everywhere: bool = False,
) -> Object:
    method, media = VERBS[verb]
    target = path or url(kind, "" if everywhere else player.namespace, name) + (query and f"?{query}")
    records = Records(player)

    encoded = None if body is None else json.dumps(body).encode()
    response = player.cluster.send(method, target, encoded, player.cluster.headers(media) | records.header | headers)
    return records.view() | {"code": response.code}


@step_type("abandoned")
def abandoned(player: Player, kind: str, body: Object) -> Object:
    """The client leaves while a webhook is being called."""
    cluster = player.cluster
    install_slow_webhook(player, kind, body)
    records = Records(player)

    with closing(http.client.HTTPSConnection("127.0.0.1", cluster.port, context=cluster.tls)) as connection:
        connection.request("POST", url(kind, player.namespace), json.dumps(body), cluster.headers("json") | records.header)
        time.sleep(1)

    view = records.view()
    player.call("delete", WEBHOOKS, player.namespace)
    return view


def install_slow_webhook(player: Player, kind: str, body: Object) -> None:
    server = SERVERS[player.cluster]
    group = API_VERSIONS[kind].rpartition("/")[0]
    webhook = {
        "name": "slow.twin.test",
        "clientConfig": server.client_config(player.namespace, "slow"),
        "objectSelector": {"matchLabels": body["metadata"]["labels"]},
        "rules": [{"apiGroups": [group], "apiVersions": ["v1"], "resources": ["*"], "operations": ["CREATE"]}],
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
    }
    player.must(create(WEBHOOKS, player.namespace, webhooks=[webhook]))

    def is_called() -> bool:
        player.call("create", kind, body=body, query="dryRun=All")
        return bool(server.requests[player.namespace])

    wait_for("the webhook", is_called)
    server.answers[player.namespace, "slow"] = {"delay": 8}


class Records:
    """Collects what is recorded from now on, for the request with `header`."""

    def __init__(self, player: Player) -> None:
        self.player = player
        self.header = {"Audit-ID": str(uuid.uuid4())}
        self.offset = self.log().stat().st_size if self.log().exists() else 0
        self.before = settled_counts(player.cluster)

    def log(self) -> Path:
        return self.player.cluster.home / "audit.log"

    def events(self) -> list[Object]:
        with self.log().open("rb") as log:
            log.seek(self.offset)
            return [json.loads(line) for line in log if self.header["Audit-ID"].encode() in line and line.endswith(b"\n")]

    def has_ended(self) -> bool:
        last = (self.events() or [{}])[-1]
        return bool(last.get("stage") == "ResponseComplete" or dig(last, "responseStatus.code") == 401)

    def view(self) -> Object:
        wait_for("the last audit event", self.has_ended, 60)
        counts = settled_counts(self.player.cluster) - self.before
        events = {f"audit {event['stage']}": event_view(event) for event in self.events()}
        view: Object = scrubbed(self.player, events) | {f"metric {series}": count for series, count in counts.items()}
        return view


def event_view(event: Object) -> Object:
    for volatile in ("auditID", "requestReceivedTimestamp", "stageTimestamp"):
        event[volatile] = volatile in event

    # A stock token has a UID of its own, and a slow request has its latencies.
    event["user"].pop("extra", None)
    annotations = event.get("annotations", {}).items()
    event["annotations"] = {key: value for key, value in annotations if not key.startswith("apiserver.latency")}

    # Other areas compare the rest: a refused pod update goes on with a diff of Go's structs.
    status = event.get("responseStatus", {})
    for part in [status, *dig(status, "details.causes", [])]:
        part["message"] = part.get("message", "").partition("\n")[0]

    for details in (dig(status, "details", {}), dig(event, "responseObject.details", {})):
        if "causes" in details:
            details["causes"] = causes_view(details["causes"])

    # The token is opaque.
    metadata = dig(event, "responseObject.metadata", {})
    if metadata.pop("continue", ""):
        metadata["continue"] = "<token>"

    return event


def settled_counts(cluster: Cluster) -> Counter[str]:
    """A request is counted just after its response."""
    counts = None
    while (latest := read_counts(cluster)) != counts:
        counts = latest
        time.sleep(0.05)

    return latest


def read_counts(cluster: Cluster) -> Counter[str]:
    page = cluster.send("GET", "/metrics", None, cluster.headers("json")).content.decode()
    series = (match.groups() for match in METRIC.finditer(page) if COMPARED_SERIES.search(match[2]))
    return Counter({f"{name} {','.join(sorted(labels.split(',')))}": int(float(count)) for name, labels, count in series})


AREAS = {"records": Area(records, programs=(), response_view=whole_response, config=AUDITED, setup=serve_webhooks, jobs=1)}
