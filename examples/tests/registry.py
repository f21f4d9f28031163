#!/usr/bin/env python3
"""What scenarios and benchmarks pull from: OCI layouts, a registry that serves one, and an HTTP proxy. Servers log a line per request."""
import argparse, base64, hashlib, http.server, json, pathlib, select, socket, ssl, subprocess, time
from typing import Any, ClassVar

OCI = "application/vnd.oci.image."
NAME = "org.opencontainers.image.ref.name"
COMPRESSORS = {"gzip": ["gzip", "-c"], "zstd": ["zstd", "-qc"]}


def digest(data: bytes) -> str:
    return "sha256:" + hashlib.sha256(data).hexdigest()


def blob_path(layout: pathlib.Path, name: str) -> pathlib.Path:
    return layout / "blobs" / name.replace(":", "/")


def index(layout: pathlib.Path) -> Any:
    file = layout / "index.json"
    return json.loads(file.read_text()) if file.exists() else {"schemaVersion": 2, "manifests": []}


def add(flags: argparse.Namespace) -> None:
    """Adds an image of tar files to a layout, and prints the digests of its layers."""
    def put(data: bytes, kind: str) -> dict[str, Any]:
        blob_path(flags.layout, digest(data)).write_bytes(data)
        return {"mediaType": OCI + kind, "digest": digest(data), "size": len(data)}

    (flags.layout / "blobs/sha256").mkdir(parents=True, exist_ok=True)
    tars = [file.read_bytes() for file in flags.tars]
    layers = [put(subprocess.check_output(COMPRESSORS[flags.compress], input=tar), f"layer.v1.tar+{flags.compress}") for tar in tars]
    architecture = {"x86_64": "amd64", "aarch64": "arm64"}[subprocess.check_output(["uname", "-m"], text=True).strip()]
    config = {"architecture": architecture, "os": "linux", "config": {"Env": ["PATH=/bin"], "Cmd": ["cat", "/version"], "User": None},
              "rootfs": {"type": "layers", "diff_ids": [digest(tar) for tar in tars]}}
    manifest = {"schemaVersion": 2, "mediaType": OCI + "manifest.v1+json", "layers": layers, "annotations": None,
                "config": put(json.dumps(config).encode(), "config.v1+json")}
    listed = index(flags.layout)
    listed["manifests"].append(put(json.dumps(manifest).encode(), "manifest.v1+json") | {"annotations": {NAME: flags.name}})
    (flags.layout / "index.json").write_text(json.dumps(listed))
    print(*(layer["digest"] for layer in layers))


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    flags: ClassVar[argparse.Namespace]

    def head(self, status: int, length: int = 0, **headers: str) -> None:
        self.send_response(status)
        for name, value in (headers | {"Content_Length": str(length)}).items():
            self.send_header(name.replace("_", "-"), value)
        self.end_headers()

    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
        print(self.command, self.path, int(code), flush=True)


class Registry(Handler):
    def do_HEAD(self) -> pathlib.Path | None:
        flags = self.flags
        if flags.auth and self.headers["Authorization"] != "Basic " + base64.b64encode(flags.auth.encode()).decode():
            self.head(401, WWW_Authenticate='Basic realm="test"')
            return None
        repository, _, which = self.path.split("?")[0].removeprefix("/v2/").rsplit("/", 2)
        tags = {entry["annotations"][NAME]: entry["digest"] for entry in index(flags.layout)["manifests"]}
        which = tags.get(f"{repository}:{which}", which)
        file = blob_path(flags.layout, which)
        if not file.is_file():
            self.head(404)
            return None
        self.head(200, file.stat().st_size, Content_Type=OCI + "manifest.v1+json", Docker_Content_Digest=which)
        return file

    def do_GET(self) -> None:
        if file := self.do_HEAD():
            with file.open("rb") as content:
                if self.flags.hold and self.path.split("?")[0].endswith(self.flags.hold[0]):
                    self.connection.sendfile(content, count=file.stat().st_size // 2)
                    while not pathlib.Path(self.flags.hold[1]).exists():
                        time.sleep(0.05)
                self.connection.sendfile(content, offset=content.tell())

    def do_POST(self) -> None:
        """An admission webhook that refuses everything."""
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        review["response"] = {"uid": review.pop("request")["uid"], "allowed": False, "status": {"message": "the webhook says no"}}
        answer = json.dumps(review).encode()
        self.head(200, len(answer), Content_Type="application/json")
        self.wfile.write(answer)


class Proxy(Handler):
    def do_CONNECT(self) -> None:
        host, port = self.path.rsplit(":", 1)
        address = dict(pair.split("=") for pair in self.flags.hosts).get(host)
        if not address:
            return self.head(403)
        with socket.create_connection((address, int(port))) as far:
            self.head(200)
            self.close_connection = True
            other = {far: self.connection, self.connection: far}
            while data := (near := select.select(list(other), [], [])[0][0]).recv(1 << 16):
                other[near].sendall(data)


def serve(flags: argparse.Namespace) -> None:
    server = http.server.ThreadingHTTPServer((flags.address, flags.port), flags.handler, bind_and_activate=False)
    # Not `server_bind`, which asks DNS for the address's name.
    server.socket.bind(server.server_address)
    server.server_activate()
    Handler.flags = flags
    if getattr(flags, "tls", None):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(*flags.tls)
        server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    print("listening", flush=True)
    server.serve_forever()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    commands = parser.add_subparsers(required=True)
    adding, registry, proxy = (commands.add_parser(name) for name in ["add", "serve", "proxy"])
    adding.set_defaults(run=add)
    adding.add_argument("layout", type=pathlib.Path)
    adding.add_argument("name")
    adding.add_argument("tars", type=pathlib.Path, nargs="+")
    adding.add_argument("--compress", choices=COMPRESSORS, default="gzip")
    for command, handler in [(registry, Registry), (proxy, Proxy)]:
        command.set_defaults(run=serve, handler=handler)
        command.add_argument("address")
        command.add_argument("port", type=int)
    registry.add_argument("layout", type=pathlib.Path)
    registry.add_argument("--tls", nargs=2, metavar=("CERTIFICATE", "KEY"))
    registry.add_argument("--auth", metavar="USER:PASSWORD")
    registry.add_argument("--hold", nargs=2, metavar=("DIGEST", "FILE"), help="send half of this blob, and the rest once the file exists")
    proxy.add_argument("hosts", nargs="*", metavar="HOST=ADDRESS", help="where it connects to; other hosts are refused")
    flags = parser.parse_args()
    flags.run(flags)


main()
