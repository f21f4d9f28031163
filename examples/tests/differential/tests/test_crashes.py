import tempfile
import unittest
from argparse import Namespace
from pathlib import Path
from unittest.mock import patch

from differential.areas.kubelet.shims import link_logs, watching_shims
from differential.cluster import Cluster
from differential.context import Context
from differential.crashes import Crash
from differential.wait import StockStalled


class Crashes(unittest.TestCase):
    def setUp(self):
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.enterContext(patch.object(Cluster, "write_credentials"))
        self.enterContext(patch("ssl.create_default_context"))
        self.cluster = Context(Namespace(no_rbac=False, keep=None), self.home).cluster(self.home, ".")

    def spawn(self, cluster, seconds=600):
        cluster.spawn("program", Path("/bin/sleep"), str(seconds))
        return cluster.processes["program"]

    def log(self, text):
        with (self.home / "program.log").open("a") as log:
            log.write(text)

    def test_stopping_a_program_is_no_crash(self):
        with self.cluster as cluster:
            self.spawn(cluster)

        self.assertEqual([monitor.poll() for monitor in cluster.monitors], [""])

    def test_successful_exit_is_a_crash(self):
        with self.assertRaisesRegex(Crash, "status 0"), self.cluster as cluster:
            self.spawn(cluster, seconds=0).wait(60)

    def test_kill_by_another_process_survives_a_restart(self):
        with self.assertRaisesRegex(Crash, "status -9"), self.cluster as cluster:
            process = self.spawn(cluster)
            process.kill()
            process.wait(60)

            cluster.stop("program")
            self.spawn(cluster)

    def test_panic_of_a_living_process_is_found_across_two_writes(self):
        with self.assertRaisesRegex(Crash, "lib.rs:1:1:\nboom"), self.cluster as cluster:
            self.spawn(cluster)
            self.log("INFO started\nthread 'tokio-runtime-worker' (7) pani")
            cluster.check_crashes()
            self.log("cked at lib.rs:1:1:\nboom\n")

    def test_timeout_is_stocks_only_without_our_programs(self):
        with self.cluster as cluster:
            with self.assertRaises(StockStalled), cluster.attributing_timeouts():
                raise TimeoutError

            self.spawn(cluster)
            with self.assertRaises(TimeoutError), cluster.attributing_timeouts():
                raise TimeoutError

    def test_shim_panic_outlives_its_log(self):
        log = self.home / "lib/kubelet/sandboxes/1/shim.log"
        log.parent.mkdir(parents=True)
        log.touch()

        with self.assertRaisesRegex(Crash, "shim panicked"), watching_shims(self.home):
            link_logs(self.home, self.home / "shim-logs")
            log.write_text("thread 'main' panicked at lib.rs:1:1")
            log.unlink()
