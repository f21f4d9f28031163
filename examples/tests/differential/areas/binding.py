"""Binding and reclaiming PersistentVolumes."""

from collections.abc import Iterator
from random import Random

from ..area import Area
from ..kinds import PV, PVC
from ..pod_steps import pods
from ..shapes import SELECT_WEB, WEB, Some, call, change, claim_spec, create, no_wait, node, pod_spec, volume_spec
from ..values import Object, Shape, dig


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


def skipped_reserved_volume(claim: str, stock: Object, product: Object) -> bool:
    """Stock searches volumes in groups of equal access modes, and stops at the first group with a match."""
    reserved = dig(stock, f"{volume_of(product, claim)}.spec")
    taken = dig(stock, f"{volume_of(stock, claim)}.spec")
    if not taken or holder_of(stock, volume_of(product, claim)) != claim:
        return False

    reserved_modes = set(reserved["accessModes"])
    taken_modes = set(taken["accessModes"])
    return taken_modes != reserved_modes and len(taken_modes) <= len(reserved_modes)


def took_bound_volume(claim: str, stock: Object, product: Object) -> bool:
    """Tells whether stock gave away or deleted the volume of a claim that the product keeps bound to it."""
    volume = volume_of(product, claim)
    if dig(stock, f"{claim}.status.phase") != "Lost" or volume_of(stock, claim) != volume:
        return False

    deleted = volume not in stock and dig(product, f"{volume}.metadata.deletionTimestamp")
    return bool(deleted) or holder_of(stock, volume) in stock.keys() - {claim}


def affected_by_stock_fault(stock: Object, product: Object) -> set[str]:
    affected: set[str] = set()
    for claim in product:
        volume = volume_of(product, claim)
        if dig(product, f"{claim}.status.phase") != "Bound" or holder_of(product, volume) != claim:
            continue

        if skipped_reserved_volume(claim, stock, product) or took_bound_volume(claim, stock, product):
            affected |= {claim, volume, volume_of(stock, claim), holder_of(stock, volume)}

    return affected


def volume_of(view: Object, claim: str) -> str:
    return f"{PV} {dig(view.get(claim), 'spec.volumeName')}"


def holder_of(view: Object, volume: str) -> str:
    return f"{PVC} {dig(view.get(volume), 'spec.claimRef.name')}"


AREAS = {
    "binding": Area(
        volume_binding, f"{PV} {PVC} Pod", cleanup=f"Pod {PVC} {PV}", affected_by_stock_fault=affected_by_stock_fault
    )
}
