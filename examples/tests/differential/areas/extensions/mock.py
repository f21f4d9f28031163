"""A webhook server for one cluster. A scenario sets how each of its webhooks answers.

An answer has these optional keys: `review`, `response` and `object` are merge patches for the correct review, its
response and each converted object; `patch` is a JSON patch; `code`, `body`, `type`, `delay` and `hang_up` affect HTTP.
"""

import base64
import json
import socket
import ssl
import threading
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from ...cluster import Cluster
from ...values import Object, merged

RENAMED_AFTER_V1 = {"debug": "verbose", "replicas": "size"}


class WebhookServer(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, cluster: Cluster, closed_port: int) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(cluster.home / "server.crt", cluster.home / "server.key")
        self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)

        self.closed_port = closed_port
        self.ca_bundle = base64.b64encode((cluster.home / "tls.crt").read_bytes()).decode()
        self.answers: dict[tuple[str, str], Object] = {}  # by namespace and webhook
        self.requests: dict[str, list[tuple[str, Object]]] = defaultdict(list)  # by namespace

    def client_config(self, namespace: str, webhook: str) -> Object:
        port = self.closed_port if webhook == "down" else self.server_port
        trust = {} if webhook == "untrusted" else {"caBundle": self.ca_bundle}
        return {"url": f"https://127.0.0.1:{port}/{namespace}/{webhook}"} | trust


class Handler(BaseHTTPRequestHandler):
    server: WebhookServer
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self) -> None:
        with suppress(OSError):
            super().handle()

    def do_POST(self) -> None:
        _, namespace, webhook = self.path.partition("?")[0].split("/")
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        answer = self.server.answers.get((namespace, webhook), {})
        if review["kind"] == "AdmissionReview" and "delay" not in answer:
            self.server.requests[namespace].append((webhook, review["request"]))

        time.sleep(answer.get("delay", 0))
        if "hang_up" in answer:
            self.close_connection = True
            return

        body = answer.get("body", json.dumps(respond(review, answer))).encode()
        self.send_response(answer.get("code", 200))
        self.send_header("Content-Type", answer.get("type", "application/json"))
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: Any, **__: Any) -> None:
        pass


SERVERS: dict[Cluster, WebhookServer] = {}


@contextmanager
def serve_webhooks(cluster: Cluster) -> Iterator[None]:
    with socket.socket() as not_listening:
        not_listening.bind(("127.0.0.1", 0))
        with WebhookServer(cluster, not_listening.getsockname()[1]) as server:
            SERVERS[cluster] = server
            threading.Thread(target=server.serve_forever, daemon=True).start()
            try:
                yield
            finally:
                SERVERS.pop(cluster).shutdown()


def respond(review: Object, answer: Object) -> Any:
    request = review.pop("request")
    response = {"uid": request["uid"]}
    if review["kind"] == "AdmissionReview":
        response["allowed"] = True
    else:
        converted = (convert(item, request["desiredAPIVersion"]) for item in request["objects"])
        response["convertedObjects"] = [merged(item, answer.get("object", {})) for item in converted]
        response["result"] = {"status": "Success"}

    if "patch" in answer:
        # About half of the patches are arrays of bytes, as kube-rs sends them.
        patch = json.dumps(answer["patch"]).encode()
        encoded = list(patch) if len(patch) % 2 else base64.b64encode(patch).decode()
        response |= {"patchType": "JSONPatch", "patch": encoded}

    return merged(review | {"response": merged(response, answer.get("response", {}))}, answer.get("review", {}))


def convert(item: Object, api_version: str) -> Object:
    spec = item.get("spec") or {}
    for old, new in RENAMED_AFTER_V1.items():
        source, target = (new, old) if api_version.endswith("/v1") else (old, new)
        if source in spec:
            spec[target] = spec.pop(source)

    return item | {"apiVersion": api_version}
