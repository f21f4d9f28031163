"""The view of a write: its response, its field managers, and whether it changed the resourceVersion."""

import json
import re
from collections import Counter
from typing import Any

from .compare import Difference
from .kinds import url
from .normalize import scrubbed
from .player import Player
from .values import Object, dig, text
from .views import response_view

# In stock's note, this ends a scenario at a difference of intended.toml, after which the objects are no longer alike.
DIVERGES = "(an intended difference)"
REFUSED_ONLY_BY_STOCK = ('Invalid value: "null"', "one IP for each IP family", "transitioned to non-terminated")
DIVERGING_FIELDS = re.compile(
    r"response\.(written|managers|\w+\.owners|Widget\.(spec\.free|metadata\.generation)"
    r"|webhook\.object\.metadata\.(labels|annotations|namespace|managedFields))\b"
)


def write_view(player: Player, response: Any) -> Any:
    view = response_view(player, response, with_object=True)
    if any(message in dig(view, "note", "") for message in REFUSED_ONLY_BY_STOCK):
        view["note"] += DIVERGES

    if "startTime is required" in dig(view, "note", "") and player.state.get("suspended"):
        view["note"] += DIVERGES

    if not (uid := dig(response, "object.metadata.uid")):
        return view

    item = response["object"]
    before = player.state.get(uid)
    if item["kind"] == "Scale" and before:
        item = player.cluster.request("get", response.get("parent") or object_url(before))[1]
        view |= response_view(player, {"code": view["code"], "object": item}, with_object=True)

    player.state |= {uid: item, "suspended": dig(item, "spec.suspend")}
    view["written"] = dig(before, "metadata.resourceVersion") != dig(item, "metadata.resourceVersion")
    if is_changed_in_place(player, item) and not view["written"]:
        view["written"] = "changed under the same resourceVersion"  # as in a dry run
    elif view["written"] and before and has_same_content(first_seen(player, before), item):
        view["written"] = "without a change"

    view["managers"] = scrubbed(player, Counter(map(manager_key, dig(item, "metadata.managedFields", []))))
    if any(count > 1 for count in view["managers"].values()):
        view["note"] = f"{DIVERGES}: two entries for one manager"

    if null_maps(item) < null_maps(before):
        view["note"] = f"{DIVERGES}: the write replaced a map that had become null"

    return view


def may_diverge(stock: Object, product: Object, difference: Difference) -> bool:
    """Tells whether a difference can follow from the cause for which stock's response is marked with DIVERGES."""
    if difference.kind == "response.code":
        # Where stock fails inside an apply, the product may go on to find a conflict or an invalid result.
        is_later_refusal = stock["code"] == 500 and product["code"] in (409, 422)
        return bool(stock["code"] >= 400 and product["code"] in (200, 201) or is_later_refusal)

    if difference.kind == "response.causes":
        is_in_both = "<absent>" not in (difference.stock, difference.product)
        return is_in_both and set(json.loads(difference.product)) <= set(json.loads(difference.stock))

    return bool(DIVERGING_FIELDS.match(difference.kind))


def is_changed_in_place(player: Player, item: Object) -> bool:
    return mutable_metadata(item) != mutable_metadata(first_seen(player, item))


def first_seen(player: Player, item: Object) -> Object:
    """Returns the first response with this object's resourceVersion. A later one may be from a dry run."""
    metadata = item["metadata"]
    first: Object = player.state.setdefault(f"{metadata['uid']}@{metadata.get('resourceVersion')}", item)
    return first


def mutable_metadata(item: Object) -> list[Any]:
    return [item["metadata"].get(key) or None for key in ("generation", "labels", "annotations", "finalizers")]


def has_same_content(before: Object, after: Object) -> bool:
    """Compares objects and their field owners. Across API versions, the generation stands for the spec."""
    skipped = {"metadata"} if before["apiVersion"] == after["apiVersion"] else {"metadata", "apiVersion", "spec"}

    def content(item: Object) -> list[Any]:
        owners = sorted(text(entry | {"time": None}) for entry in dig(item, "metadata.managedFields", []))
        return [mutable_metadata(item), owners, {key: item[key] for key in item.keys() - skipped}]

    return content(before) == content(after)


def null_maps(item: Object | None) -> int:
    """Counts the nulls in a Widget's schemaless field, where no scenario writes one."""
    return text(dig(item, "spec.free", {})).count("null")


def object_url(item: Object) -> str:
    return url(item["kind"], item["metadata"]["namespace"], item["metadata"]["name"])


def manager_key(entry: Object) -> str:
    return ":".join(entry.get(key, "") for key in ("manager", "operation", "subresource", "apiVersion"))
