"""Finds the differences between two views."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from .values import Object, dig, text

UNCOMPARED_KEYS = {"note", "plain-response"}


@dataclass(frozen=True)
class Difference:
    path: tuple[str, ...]
    stock: str
    product: str

    @property
    def kind(self) -> str:
        """The path without object names and list indexes."""
        return ".".join(part.split(" ")[0] for part in self.path if not part.isdigit())

    def matches(self, pattern: re.Pattern[str]) -> bool:
        return bool(pattern.search(f"{'.'.join(self.path)}: stock {self.stock} | product {self.product}"))

    def __str__(self) -> str:
        return f"{'.'.join(self.path)}: stock {self.stock[:400]} | product {self.product[:400]}"


def differences(stock: Any, product: Any, path: tuple[str, ...] = ()) -> Iterator[Difference]:
    if stock == product:
        return

    if isinstance(stock, dict) and isinstance(product, dict):
        if stock.get("code") != product.get("code"):
            verdicts = (f"{one.get('code')} {one.get('note') or one.get('message', '')}" for one in (stock, product))
            yield Difference((*path, "code"), *verdicts)
            yield from differences_despite_code(stock, product, path)

            return

        for key in sorted((stock.keys() | product.keys()) - UNCOMPARED_KEYS):
            yield from differences(stock.get(key, "<absent>"), product.get(key, "<absent>"), (*path, key))
    elif isinstance(stock, list) and isinstance(product, list) and len(stock) == len(product):
        for index, (one, other) in enumerate(zip(stock, product)):
            yield from differences(one, other, (*path, str(index)))
    elif len(path) == 1 and "<absent>" in (stock, product):
        yield Difference(path, *("absent" if one == "<absent>" else "exists" for one in (stock, product)))
    else:
        yield Difference(path, *(one if isinstance(one, str) else text(one) for one in (stock, product)))


def differences_despite_code(stock: Object, product: Object, path: tuple[str, ...]) -> Iterator[Difference]:
    """Compares what two raw responses must share even if intended.toml lets their codes differ."""
    if "headers" not in product:
        return

    if dig(stock, "plain-response.code") == product["code"]:
        yield from differences(stock["plain-response"], product, path)
    elif is_refusal(stock) and is_refusal(product):
        yield from differences(stock.get("then"), product.get("then"), (*path, "then"))

        if dig(stock, "json.kind") == "Status":
            yield from differences(status_envelope(stock), status_envelope(product), path)


def is_refusal(response: Object) -> bool:
    return bool(response["code"] == "disconnected" or response["code"] >= 400)


def status_envelope(response: Object) -> Object:
    fields = {key: dig(response, f"json.{key}") for key in ("kind", "apiVersion", "metadata", "status")}
    return {"json": fields, "repeats-code": dig(response, "json.code") == response["code"]}
