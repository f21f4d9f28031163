"""Compares what the server answers with what its OpenAPI documents say: every GET that needs no more than the name of something there is.

Times and a CSINode's topology keys may be null although no schema says so; upstream's schemas do not say it either.
"""

import functools
import json
import re
import sys

import jsonschema_rs
import urllib3
from kubernetes import client, config

config.load_kube_config()
settings = client.Configuration.get_default_copy()
http = urllib3.PoolManager(ca_certs=settings.ssl_ca_cert, cert_file=settings.cert_file, key_file=settings.key_file)
# What goes on for long, or is answered by somebody else.
OTHERS = re.compile("/watch/|/proxy|/(exec|attach|portforward|log)$")


def get(path):
    return http.request("GET", settings.host + path, timeout=10)


@functools.cache
def first(collection):
    """The name of something that a collection has; None if it is empty."""
    items = json.loads(get(collection).data).get("items")
    return items[0]["metadata"]["name"] if items else None


def divided(path):
    """The collection of an address of the documents, whether an object of it is meant, and what follows."""
    collection, name, rest = path.partition("/{name}")
    return collection.replace("{namespace}", "kube-system" if "configmaps" in path else "default"), bool(name), rest


def named(path):
    """The address of something there is; None if there is nothing."""
    collection, is_object, rest = divided(path)
    if not is_object:
        return collection
    return first(collection) and f"{collection}/{first(collection)}{rest}"


def nullable(value):
    """A schema in which times may be null."""
    if isinstance(value, list):
        return [nullable(one) for one in value]
    if not isinstance(value, dict):
        return value
    if value.get("format") == "date-time":
        return {"type": ["string", "null"]}
    keys = {"topologyKeys": {"type": ["array", "null"], "items": {"type": "string"}}} if "topologyKeys" in value else {}
    return {key: nullable(one) for key, one in value.items()} | keys


def complaints(operation, answer, components):
    said = operation["responses"].get(str(answer.status))
    if said is None:
        return [f"{answer.status} is not among {list(operation['responses'])}"]
    kind = answer.headers["content-type"].split(";")[0]
    if "content" not in said:
        return []
    if kind not in said["content"]:
        return [f"{kind} is not among {list(said['content'])}"]
    schema = nullable(said["content"][kind]["schema"]) | {"components": components}
    errors = jsonschema_rs.Draft4Validator(schema).iter_errors(json.loads(answer.data))
    return [f"{'/'.join(map(str, error.instance_path))}: {error.message[:200]}" for error in errors]


def compare():
    compared, wrong = 0, []
    for place in json.loads(get("/openapi/v3").data)["paths"].values():
        document = json.loads(get(place["serverRelativeURL"]).data)
        components = nullable(document.get("components", {}))
        for path, item in document["paths"].items():
            address = None if "get" not in item or OTHERS.search(path) else named(path)
            if address and "{" not in address:
                compared += 1
                wrong += [f"{path}: {text}" for text in complaints(item["get"], get(address), components)]
    print("\n".join(wrong + [f"{compared} answers, {len(wrong)} complaints"]))
    return bool(wrong) or compared < 100


if __name__ == "__main__":
    sys.exit(compare())
