"""The views tell the circumstances of intended.toml from nearby ones, and a listed code hides no body."""

import unittest

from differential.areas.kubelet.view import mark_container
from differential.compare import differences
from differential.writes import has_same_content


def refusal(code, **fields):
    return {"code": code, "headers": {}, "json": {"kind": "Status", "status": "Failure", "code": code} | fields}


class DifferentCodes(unittest.TestCase):
    def check(self, stock, product, *expected):
        self.assertEqual([each.kind for each in differences(stock, product)], ["code", *expected])

    def test_refusals_share_the_envelope(self):
        self.check(refusal(500), refusal(400, reason="BadRequest"))
        self.check(refusal(500), refusal(400, status="Success"), "json.status")
        self.check(refusal(500), refusal(500) | {"code": 400}, "repeats-code")

    def test_refused_write_stores_nothing(self):
        self.check(refusal(500) | {"then": {"code": 404}}, refusal(400) | {"then": {"code": 200}}, "then.code")

    def test_lenient_request_gets_the_plain_body(self):
        plain = {"code": 200, "headers": {}, "json": {"items": ["a"]}}
        stock = refusal(406) | {"plain-response": plain}

        self.check(stock, plain)
        self.check(stock, plain | {"json": {"items": []}}, "json.items")


class Circumstances(unittest.TestCase):
    def test_running_container_keeps_its_previous_instance(self):
        for state, expected in (("running", "terminated"), ("terminated", "terminatedAndRemovable")):
            status = {"restartCount": 1, "state": {state: {"startedAt": "<time>"}}, "lastState": {"terminated": {}}}
            mark_container({"container app1": {"status": status}}, "app1")

            self.assertEqual(list(status["lastState"]), [expected])

    def test_only_timestamps_are_no_change(self):
        def item(value="x", **entry):
            return {"apiVersion": "v1", "metadata": {"managedFields": [entry]}, "data": {"a": value}}

        self.assertTrue(has_same_content(item(), item(time="later")))
        self.assertFalse(has_same_content(item(), item("y")))
        self.assertFalse(has_same_content(item(), item(manager="bob")))
