"""Plays steps on one cluster."""

import json
import re
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, TypeVar

from .cluster import Cluster
from .kinds import CLUSTER_SCOPED, url
from .shapes import create
from .values import Object, Step, dig, merged
from .wait import HarnessError

STEP_TYPES: dict[str, Callable[..., Any]] = {}
Handler = TypeVar("Handler", bound=Callable[..., Any])


def step_type(name: str) -> Callable[[Handler], Handler]:
    """Registers `handler(player, **arguments)` for the steps {"do": name, **arguments}. It returns the response."""

    def register(handler: Handler) -> Handler:
        if STEP_TYPES.setdefault(name, handler) is not handler:
            raise ValueError(f"the step type {name} is already registered")

        return handler

    return register


@dataclass
class Player:
    """Plays one scenario on one cluster. In a step, $NS is the namespace and $UID(name) an earlier object's UID."""

    cluster: Cluster
    namespace: str
    uids: dict[str, str] = field(default_factory=dict)
    state: Object = field(default_factory=dict)  # for an area's own step types
    last_step: Step = field(default_factory=dict)

    def play(self, step: Step) -> Any:
        self.last_step = step
        source = json.dumps(step).replace("$NS", self.namespace)
        arguments = json.loads(re.sub(r"\$UID\((.*?)\)", lambda m: self.uids.get(m[1], self.namespace + m[1]), source))
        arguments.pop("no_wait", None)
        return STEP_TYPES[arguments.pop("do")](self, **arguments)

    def must(self, step: Step) -> None:
        if (response := self.play(step))["code"] not in (200, 201, 409):
            raise HarnessError(f"{step}: {response}")

    def enter(self) -> None:
        self.must(create("Namespace", "$NS"))
        self.must(create("ServiceAccount", "default"))

    def all(self, kind: str) -> list[Object]:
        return [item for key, item in list(self.cluster.objects[self.namespace].items()) if key[0] == kind]

    @step_type("call")
    def call(self, verb: str, kind: str, name: str = "", body: Any = None, query: str = "") -> Object:
        """Sends a request. `name` may end in a subresource."""
        code, reply = self.cluster.request(verb, url(kind, self.namespace, name) + (query and f"?{query}"), body)
        if code >= 400:
            causes = {f"{each.get('field')} {each.get('reason')}" for each in dig(reply, "details.causes", [])}
            return {"code": code, "causes": sorted(causes), "message": reply.get("message")}

        if uid := dig(reply, "metadata.uid"):
            self.uids[reply["metadata"]["name"]] = uid

        return {"code": code, "object": reply}

    @step_type("edit")
    def edit(self, kind: str, name: str, body: Object, query: str = "") -> Object:
        """Reads an object, changes it and writes it back."""
        found = self.call("get", kind, name)
        return self.call("update", kind, name, merged(found["object"], body), query) if "object" in found else found

    @step_type("sleep")
    def sleep(self, seconds: float) -> None:
        time.sleep(seconds / 2)  # the two players take turns

    def delete_all(self, kind: str) -> None:
        """Deletes the scenario's objects of a kind. A cluster-scoped kind must be watched."""
        names = [item["metadata"]["name"] for item in self.all(kind)] if kind in CLUSTER_SCOPED else [""]
        for name in names:
            self.call("delete", kind, name, {"gracePeriodSeconds": 0})
