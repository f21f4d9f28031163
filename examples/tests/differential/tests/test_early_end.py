"""A fault of stock ends a scenario only if it explains every difference."""

import re
import unittest
from argparse import Namespace
from pathlib import Path

from differential.area import all_areas
from differential.attempt import Attempt
from differential.context import Context
from differential.kinds import PV, PVC
from differential.scenario import Outcome, Scenario
from differential.values import text
from differential.writes import DIVERGES


def ends_early(area, stock, product):
    context = Context(Namespace(ignore=re.compile("(?!)")), Path("unused"))
    attempt = Attempt(context, Outcome(Scenario(area, area, [])), all_areas()[area], None, None)
    return bool(attempt.reason_to_end(stock, product))


def response(code, causes=(), **fields):
    return {"response": {"code": code, "causes": text(causes), "note": DIVERGES, **fields}}


def secret(owner=None, deleted_with=None):
    owners = [{"kind": "Secret", "name": owner, "blockOwnerDeletion": True}] if owner else []
    deletion = {"deletionTimestamp": "<time>", "finalizers": [deleted_with]} if deleted_with else {}
    return {"metadata": {"ownerReferences": owners} | deletion}


def bound_to(name):
    """Returns a view in which a volume with two access modes is reserved for the claim."""
    view = {
        f"{PVC} c": {"spec": {"volumeName": name}, "status": {"phase": "Bound"}},
        f"{PV} reserved": {"spec": {"accessModes": ["ReadWriteOnce", "ReadOnlyMany"], "claimRef": {"name": "c"}}},
        f"{PV} free": {"spec": {"accessModes": ["ReadWriteOnce"]}},
        f"{PV} other": {"spec": {"accessModes": ["ReadWriteOnce"]}},
    }
    view[f"{PV} {name}"]["spec"]["claimRef"] = {"name": "c"}
    return view


class EarlyEnd(unittest.TestCase):
    def check(self, area, stock, *, right, wrong):
        self.assertTrue(ends_early(area, stock, right))
        self.assertFalse(ends_early(area, stock, wrong))
        self.assertFalse(ends_early(area, stock | {"Secret unrelated": secret()}, right))

    def test_write_that_only_stock_refuses(self):
        self.check("apply", response(422), right=response(200), wrong=response(500))

    def test_cause_that_only_stock_reports(self):
        self.check("status", response(422, ["a", "b"]), right=response(422, ["a"]), wrong=response(422, ["a", "c"]))

    def test_duplicate_manager(self):
        stock = response(200, managers={"a": 2})
        self.check("apply", stock, right=response(200, managers={"a": 1}), wrong=response(409))

    def test_skipped_reserved_volume(self):
        self.check("binding", bound_to("free"), right=bound_to("reserved"), wrong=bound_to("other"))

    def test_missed_dependent(self):
        stock = {"Secret a": secret(deleted_with="foregroundDeletion"), "Secret b": secret("a")}
        self.check("garbage", stock, right={}, wrong={"Secret b": secret("a")})

    def test_deletion_after_false_cycle(self):
        stock = {"Secret c": secret("b", "twin.test/hold")}
        waiting = {"Secret a": secret(None, "foregroundDeletion"), "Secret b": secret("a", "foregroundDeletion")}
        self.check("garbage", stock, right=stock | waiting, wrong=stock | waiting | {"Secret b": secret("a")})
        self.assertFalse(ends_early("garbage", {}, waiting))

    def test_pruned_replica_set(self):
        spec = {"paused": True, "revisionHistoryLimit": 0, "replicas": 2}
        stock = {"Deployment w": {"spec": spec}}
        kept = stock | {"ReplicaSet w": {"spec": {"replicas": 2}}}
        counted = kept | {"Deployment w": {"spec": spec, "status": {"replicas": 2}}}
        self.check("deployment", stock, right=counted, wrong=kept)
