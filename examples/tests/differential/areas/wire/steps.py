"""The step types of raw requests."""

import json
import re
from http.client import RemoteDisconnected
from typing import Any

from ...cluster import Cluster, Response
from ...player import Player, step_type
from ...values import Object, Shape, Step, dig
from ...wait import HarnessError
from .view import response_view

EMPTY_NUMBER = re.compile(r"\w*(Seconds|Lines|Bytes|limit)=(&|$)")
LENIENT_HEADER = re.compile(r"Accept=application/\*|as=PartialObjectMetadata|Content-Type=\*/\*")
JSON_DOCUMENTS = ("/version", "/version/", "/.well-known/openid-configuration")


def request(method: Shape, path: Shape, query: Shape = "", headers: Shape = None, **more: Shape) -> Step:
    return {"do": "wire", "method": method, "path": path, "query": query, "headers": headers or {}} | more


def prepare(verb: str, path: str, body: Shape = None) -> Step:
    return {"do": "wire-prepare", "verb": verb, "path": path, "body": body}


@step_type("wire-prepare")
def play_prepare(player: Player, verb: str, path: str, body: Any) -> None:
    """Sends a request that must succeed, and remembers $FIRST, $VERSION, $ID and $CONTINUE from its response."""
    code, reply = player.cluster.request(verb, path, body)
    if code >= 400:
        raise HarnessError(f"{verb} {path}: {reply}")

    for name, field in (("VERSION", "resourceVersion"), ("ID", "uid"), ("CONTINUE", "continue")):
        player.state[name] = dig(reply, f"metadata.{field}", "")

    player.state.setdefault("FIRST", player.state["VERSION"])


@step_type("wire")
def play_request(
    player: Player,
    method: str,
    path: str,
    query: str | list[str],
    headers: dict[str, str],
    body: Any = None,
    label: str = "",
    then: str = "",
) -> Object:
    """Sends a request, and then reads the path `then`. An empty header is left out, and a string is the raw body.

    The only key of the result describes the request, so that an intended difference can name it.
    """

    def expand(source: str) -> str:
        return re.sub(r"\$([A-Z]+)", lambda match: player.state.get(match[1], match[0]), source)

    cluster = player.cluster
    query = query if isinstance(query, str) else "&".join(filter(None, query))
    target = f"{path}?{query}" if query else path
    content = None if body is None else expand(body if isinstance(body, str) else json.dumps(body)).encode()
    sent = {name: value for name, value in (cluster.headers("json") | headers).items() if value}

    plain = send_plain(cluster, method, expand(target), content) if is_lenient(method, path, query, headers) else None
    try:
        view = response_view(cluster.send(method, expand(target), content, sent))
    except RemoteDisconnected:
        view = {"code": "disconnected"}

    if plain:
        view["note"] = f"(plain {plain.code}) {view.get('note', '')}"
        if method == "GET" and "as=PartialObjectMetadata" not in headers.get("Accept", ""):
            view["plain-response"] = response_view(plain)

    for page, source in ((view, target), (view.get("plain-response", {}), EMPTY_NUMBER.sub("", target))):
        if method == "GET" and "Selector=" in query and dig(page, "json.metadata.continue"):
            mark_empty_next_page(cluster, expand(source), page["json"]["metadata"])

    if then:
        view["then"] = response_view(cluster.send("GET", then, None, cluster.headers("json")))

    words = [method, target.replace(player.namespace, "$NS"), *map("=".join, headers.items()), label]
    return {" ".join(filter(None, words)) + " >": view}


def is_lenient(method: str, path: str, query: str, headers: dict[str, str]) -> bool:
    """Tells whether stock may refuse a request only for its form."""
    if path in JSON_DOCUMENTS and "Accept" in headers:
        return True

    has_lenient_header = any(LENIENT_HEADER.search("=".join(header)) for header in headers.items())
    return has_lenient_header or method == "HEAD" or (method == "GET" and bool(EMPTY_NUMBER.search(query)))


def send_plain(cluster: Cluster, method: str, target: str, content: bytes | None) -> Response:
    """Sends a lenient request in its usual form. The product must answer both forms as stock answers this one."""
    if method in ("GET", "HEAD"):
        return cluster.send("GET", EMPTY_NUMBER.sub("", target), None, cluster.headers("json"))

    return cluster.send(method, f"{target}?dryRun=All", content, cluster.headers("json"))


def mark_empty_next_page(cluster: Cluster, target: str, metadata: Object) -> None:
    """Renames a continue token that leads to no object, which intended.toml lets the product omit."""
    page = cluster.request("get", target)[1]
    everything = cluster.request("get", re.sub(r"limit=[^&]*", "", target))[1]
    if len(page["items"]) == len(everything["items"]):
        metadata["continueToEmptyPage"] = metadata.pop("continue")
