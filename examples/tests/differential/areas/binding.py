"""Binding and reclaiming PersistentVolumes."""

from collections.abc import Iterator
from random import Random
from typing import Any

from ..area import Area
from ..kinds import PV, PVC
from ..player import Player
from ..pod_steps import pods
from ..shapes import SELECT_WEB, WEB, Some, call, change, claim_spec, create, no_wait, node, pod_spec, volume_spec
from ..values import Object, Shape, dig
from ..views import response_view

SKIPS_RESERVED = "may skip the reserved volume"


def volume_binding(rng: Random) -> Iterator[Shape]:
    volumes = tuple(f"$NS-v{index}" for index in range(4))
    claims = ("c0", "c1", "c2")
    modes = (["ReadWriteOnce"], ["ReadWriteOnce"], Some(["ReadWriteOnce", "ReadOnlyMany", "ReadWriteMany"]))
    common = {"storageClassName": ("$NS-a",) * 7 + ("$NS-b",), "accessModes": modes, "volumeMode???": "Block"}
    provisioner = ("kubernetes.io/no-provisioner", "twin.test")
    binding = ("Immediate",) * 5 + ("WaitForFirstConsumer",)

    yield from (no_wait(node(0)), create("StorageClass", "$NS-a", provisioner=provisioner, volumeBindingMode=binding))

    for index, size in enumerate(rng.sample(["1Gi", "2G", "2Gi", "3Gi", "9Gi"], 4)):
        reserved = {"claimRef??": {"namespace": "$NS", "name": f"c{index}"}, "persistentVolumeReclaimPolicy?": "Delete"}
        yield create(PV, volumes[index], {"labels?": WEB}, spec=volume_spec(size, size) | common | reserved)

    spec = claim_spec(("1Gi", "1Gi", "2Gi", "4Gi")) | common | {"selector??": SELECT_WEB, "volumeName??": volumes}
    yield from (create(PVC, name, spec=spec) for name in claims)

    user = pod_spec(nodeName="$NS-n0", volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": claims}}])
    use = (create("Pod", "p", spec=user), pods(("exit0", "reap")))
    remove = (call("delete", PVC, claims), call("delete", PVC, claims), call("delete", PV, volumes))
    yield from [(remove, remove, use, create(PVC, claims, spec=spec), change(PV, volumes, claimRef=None))] * 7


def may_skip_reserved_volume(claim: Object, volumes: list[Object]) -> bool:
    """Stock searches volumes in groups of equal access modes, and stops at the first group with a match."""
    name = claim["metadata"]["name"]
    specs = [each["spec"] for each in volumes if set(each["spec"]["accessModes"]) >= set(claim["spec"]["accessModes"])]
    reserved = [set(each["accessModes"]) for each in specs if dig(each, "claimRef.name") == name]
    usable = [set(each["accessModes"]) for each in specs if dig(each, "claimRef.name", name) == name]
    return any(one != other and len(other) <= len(one) for one in reserved for other in usable)


def binding_response(player: Player, response: Any) -> Any:
    is_new_claim = dig(response, "code") == 201 and dig(response, "object.kind") == PVC
    if is_new_claim and may_skip_reserved_volume(response["object"], player.all(PV)):
        return {"code": 201, "note": SKIPS_RESERVED}

    return response_view(player, response)


def took_bound_volume(stock: Object, product: Object) -> bool:
    """Tells whether stock gave away or deleted the volume of a claim that the product keeps bound to it."""
    for key, claim in stock.items():
        if dig(claim, "status.phase") == "Lost" and dig(product, f"{key}.status.phase") == "Bound":
            volume = f"{PV} {claim['spec']['volumeName']}"
            holder = f"{volume}.spec.claimRef.name"
            name = claim["metadata"]["name"]
            deleted = volume not in stock and dig(product, f"{volume}.metadata.deletionTimestamp")
            if dig(product, holder) == name and (deleted or dig(stock, holder, name) != name):
                return True

    return False


AREAS = {
    "binding": Area(
        volume_binding,
        f"{PV} {PVC} Pod",
        response_view=binding_response,
        cleanup=f"Pod {PVC} {PV}",
        stock_fault=SKIPS_RESERVED,
        shows_stock_fault=took_bound_volume,
    )
}
