"""Admission and conversion webhooks that work, are down, are slow or answer badly."""

from collections.abc import Iterator
from random import Random
from typing import Any

from ...kinds import url
from ...shapes import Some, manifest, workload
from ...values import Object, Shape, Step
from .crd_versions import APPLIER, GadgetDefinition, request
from .steps import CONFIGURATIONS, gadgets


def add(path: Any, value: Any) -> list[Object]:
    return [{"op": "add", "path": path, "value": value}]


ODD_REPLY: Shape = (
    {"code": (201, 203, 207, 400, 403, 404, 500, 503)},
    {"body": ("", "{}", "null", "[]", "<html>", '{"response":')},
    {"type": ("text/plain", "application/json; charset=utf-8")},
    {"hang_up": True},
    {"review": ({"response": None}, {"kind": None}, {"apiVersion": None}, {"extra": 1})},
    {"response": {"uid": (None, "other")}},
)
METADATA_PATCH = add(("/metadata/labels", "/metadata/annotations"), {"a": ("x", "y")})
DENIAL = {"allowed": (False, None), "status?": {"code": (200, 403, 409, 422), "message?": "no", "reason?": "Because"}}
ADMISSION_ANSWER: Shape = (
    {},
    {"response": {"warnings": Some(["one", 'say "two"', ""])}},
    {"response": DENIAL},
    {"patch": METADATA_PATCH, "response": {"patchType": (None, "Other"), "allowed?": False}},
    ODD_REPLY,
)
CONVERSION_ANSWER: Shape = (
    ODD_REPLY,
    ODD_REPLY,
    {"delay": 0.2},
    {"response": ({"result": ({"status": "Failure"}, None)}, {"convertedObjects": (None, [], [None], [{}, {}])})},
    {"object": ({"kind": "Other"}, {"apiVersion": "$NS.test/v9"}, {"metadata": None}, {"unknown": 1})},
    {"object": {"metadata": ({"name": "z"}, {"generation": 9}, {"labels": ({"b": ("x", 1, "a b")}, None)})}},
)


def odd_patch(field: str) -> Shape:
    return (
        ([], None, [{}], [{"op": "odd", "path": "/a"}]),
        [{"op": "remove", "path": ("/missing", "/spec/color", "/spec/strategy", "/metadata/labels")}],
        add("/metadata/labels", (7, {"a b": "x"}, None)),
        add(field, (-1, "x")),
        add("/metadata/namespace", "default"),
    )


def answer(webhook: Any, shape: Shape) -> Step:
    return {"do": "set_answer", "webhook": webhook, "answer": shape}


def webhook(rng: Random, name: str) -> Object:
    # An object selector is never combined with /scale: see intended.toml.
    selector: Object = {"objectSelector": {"matchLabels": {"a": "x"}}} if rng.random() < 0.2 else {}
    rule = {
        "apiGroups": ["apps", "$NS.test"],
        "apiVersions": [("*", "v1")],
        "resources": ["*", "*/status"] if selector else (["*/*"], ["*/*"], ["*"], ["*/status", "*/scale"]),
        "operations": (["*"], Some(["CREATE", "UPDATE", "DELETE"])),
    }
    expression = ("request.operation != 'CREATE'", "object.metadata.labels.a == 'x'")

    return {
        "name": name,
        "rules": [rule],
        "failurePolicy": ("Ignore", "Ignore", "Fail"),
        "timeoutSeconds": 1 if name == "slow" else 30,
        "matchPolicy??": "Exact",
        "admissionReviewVersions??": ["v2", "v1beta1"],
        **selector,
        "matchConditions??": [{"name": "c", "expression": expression}],
    }


def deployment_writes() -> Shape:
    path = url("Deployment", "$NS", "a")
    body = manifest("Deployment", "a", {"labels?": {"a": ("x", "y")}}, spec=workload() | {"replicas?": (1, 2)})

    return (
        *[request("apply", path, body, APPLIER)] * 3,
        request("create", url("Deployment", "$NS"), body, ("", "dryRun=All")),
        request(("strategic", "update"), path, body),
        request("merge", f"{path}/status", {"status": {"replicas": (1, 2)}}),
        request(("merge", "update"), f"{path}/scale", {"spec": {"replicas": (0, 3, 4)}}),
        request("delete", path, None, ("", "dryRun=All", "propagationPolicy=Background")),
    )


def admission(rng: Random) -> Iterator[Shape]:
    writes = deployment_writes()
    field = "/spec/replicas"
    patches: list[Shape] = [(METADATA_PATCH, add(field, 5), add(("/unknown", "/spec/unknown"), 1))] * 8
    if rng.random() < 0.3:
        definition = GadgetDefinition("v1", defaulted="v2")
        writes = (*definition.writes("v1"), *definition.writes("v2"))
        field = "/spec/color"
        # An unknown field comes with a real change, because stock raises the generation even for one that it prunes.
        unknown = add("/spec/unknown", 1)
        patches = [(METADATA_PATCH, add(field, "blue"), unknown + add("/spec/tags", [tag])) for tag in "stuvwxyz"]
        yield definition.define()

    yield writes[0]
    mutating = [webhook(rng, name) | {"reinvocationPolicy?": "IfNeeded"} for name in ("first", "second")]
    validating = [webhook(rng, "check")]
    if rng.random() < 0.3:
        broken = webhook(rng, rng.choice(["down", "untrusted", "slow"]))
        # Validating webhooks run in parallel, and stock reports whichever fails first.
        mutating, validating = rng.choice([([broken, *mutating], validating), (mutating, [broken])])

    yield answer("slow", {"delay": 20})
    for kind, hooks in zip(CONFIGURATIONS, (mutating, validating)):
        yield {"do": "register_webhooks", "kind": kind, "webhooks": hooks}

    for patch in patches:
        yield answer("first", ({}, {"patch": patch}))
        yield answer("second", (ADMISSION_ANSWER, {"patch": (patch, patch, odd_patch(field))}))
        yield answer("check", ({}, ADMISSION_ANSWER))
        yield writes


def conversion(rng: Random) -> Iterator[Shape]:
    definition = GadgetDefinition(rng.choice(["v1", "v1beta1"]))
    yield definition.define()
    yield request("create", gadgets("v1"), definition.manifest("v1"))

    for index in range(5):
        yield answer("convert", CONVERSION_ANSWER)
        yield request("get", f"{gadgets('v2')}/a")
        yield request("create", gadgets("v2"), definition.manifest("v2", f"c{index}"))
        yield definition.writes("v1")
        yield (request("get", gadgets("v1")), request("get", gadgets("v2", "default"), query="limit=1"))

    yield answer("convert", {})
    yield request("get", f"{gadgets('v2')}/a")


def webhooks(rng: Random) -> Iterator[Shape]:
    return conversion(rng) if rng.random() < 0.25 else admission(rng)
