"""Garbage collection by owner references."""

from collections.abc import Iterator
from random import Random

from ..area import Area
from ..compare import Difference
from ..kinds import API_VERSIONS
from ..player import Player
from ..scenario import Outcome
from ..shapes import call, create
from ..values import Object, Shape, dig


def garbage(rng: Random) -> Iterator[Shape]:
    objects = [(rng.choice(["ConfigMap", "ConfigMap", "Secret", "Widget"]), f"o{index}") for index in range(6)]

    def owners(candidates: list[tuple[str, str]]) -> list[Object]:
        chosen = rng.sample(candidates, min(len(candidates), rng.choice([1, 1, 2])))
        return [
            {"apiVersion": API_VERSIONS[kind], "kind": kind, "name": name, "uid": f"$UID({name})"}
            | {"blockOwnerDeletion": (True, True, False)}
            for kind, name in chosen + [("ConfigMap", "never")] * (rng.random() < 0.08)
        ]

    for index, (kind, name) in enumerate(objects):
        yield create(kind, name, {"ownerReferences": owners(objects[:index]), "finalizers?": ["twin.test/hold"]})

    first = {"path": "/metadata/finalizers/0"}
    release = [first | {"op": "test", "value": "twin.test/hold"}, first | {"op": "remove"}]
    for turn in range(8):
        kind, name = rng.choice(objects[: 3 + turn])
        delete = call("delete", kind, name, {"propagationPolicy": ("Foreground", "Foreground", "Background", "Orphan")})
        adopt = call("merge", kind, name, {"metadata": {"ownerReferences": owners(objects)}})
        yield (delete, delete, adopt, call("json", kind, name, release))

    yield from (call("json", kind, name, release) for kind, name in objects)


def repeat_foreground_deletion(stock: Player, _: Player, outcome: Outcome, difference: Difference) -> None:
    """Gives stock another try: it may remove an owner's finalizer before it gets to a dependent that does not block."""
    options = outcome.scenario.steps[len(outcome.stock_states)]["body"]
    stock.state["tries"] = stock.state.get("tries", 0) + 1
    if dig(options, "propagationPolicy") != "Foreground" or stock.state["tries"] > 30:
        return

    objects = stock.cluster.objects[stock.namespace]
    kind, name = difference.path[0].split()
    for owner in dig(objects.get((kind, name)), "metadata.ownerReferences", []):
        is_terminating = dig(objects.get((owner["kind"], owner["name"])), "metadata.deletionTimestamp")
        if is_terminating and not owner["blockOwnerDeletion"]:
            stock.call("delete", owner["kind"], owner["name"], options)


def owners_of(item: Object) -> dict[str, bool]:
    """Returns each owner's key, and whether the object blocks its deletion."""
    references = dig(item, "metadata.ownerReferences", [])
    return {f"{each['kind']} {each['name']}": each["blockOwnerDeletion"] for each in references}


def in_false_cycle(stock: Object, product: Object) -> Iterator[str]:
    """Yields the objects whose owners stock unblocked because of a dependent whose foreground deletion is over."""
    for key in stock.keys() & product.keys():
        blocking = owners_of(product[key])
        is_unblocked = any(blocking.values()) and owners_of(stock[key]) == dict.fromkeys(blocking, False)
        dependents = [item["metadata"] for item in product.values() if key in owners_of(item)]
        finalizers = [each["finalizers"] for each in dependents if "deletionTimestamp" in each]

        if is_unblocked and finalizers and not any("foregroundDeletion" in each for each in finalizers):
            yield key


def deleted_after_false_cycle(stock: Object, product: Object) -> Iterator[str]:
    """Yields such objects that stock then deleted in the background, because their unblocked owners had gone."""
    for key in product.keys() - stock.keys():
        owners = {owner for owner, blocks in owners_of(product[key]).items() if blocks}
        chain = [dig(product, f"{each}.metadata.finalizers", []) for each in (key, *owners)]
        is_waiting = owners and all("foregroundDeletion" in finalizers for finalizers in chain)
        is_blocked = any(owners_of(item).get(key) and dig(item, "metadata.deletionTimestamp") for item in stock.values())

        if is_waiting and is_blocked and not owners & stock.keys():
            yield key


def missed_dependents(stock: Object, product: Object) -> Iterator[str]:
    """Yields the objects that only stock has left alone although all their owners wait in foreground deletion."""
    for key in stock.keys() - product.keys():
        finalizers = [dig(stock, f"{owner}.metadata.finalizers", []) for owner in owners_of(stock[key])]
        is_garbage = finalizers and all("foregroundDeletion" in each for each in finalizers)
        if is_garbage and not dig(stock[key], "metadata.deletionTimestamp"):
            yield key


def reachable(keys: set[str], edges: set[tuple[str, str]]) -> set[str]:
    found = keys | {end for start, end in edges if start in keys}
    return keys if found == keys else reachable(found, edges)


def affected_by_stock_fault(stock: Object, product: Object) -> set[str]:
    """Both faults decide whether an object's owners go. A missed object also keeps its dependents."""
    to_owner = {(key, owner) for view in (stock, product) for key, item in view.items() for owner in owners_of(item)}
    to_dependent = {(owner, key) for key, owner in to_owner}

    kept = reachable(set(missed_dependents(stock, product)), to_dependent)
    unblocked = {*in_false_cycle(stock, product), *deleted_after_false_cycle(stock, product)}
    return reachable(kept | unblocked, to_owner)


AREAS = {
    "garbage": Area(
        garbage,
        "ConfigMap Secret Widget",
        break_tie=repeat_foreground_deletion,
        affected_by_stock_fault=affected_by_stock_fault,
    )
}
