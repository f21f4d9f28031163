"""Starts the parts' processes, and records how they end."""

import os
import subprocess
import time
from dataclasses import dataclass, field

from .inputs import Checkout, read_checkout
from .report import print_failure, print_part
from .results import Result, Results, Verdict
from .schedule import startable
from .table import Load, Part, Table, Tier

NOT_RUN_STATUS = 77  # of `not_run` in .ci/lib/setup
EDITED = "edited during the run"  # a fingerprint that matches no checkout

# Where the kernel groups processes by session, a nice value counts only within the group.
LOWER_PRIORITY = "renice -n 19 $$ >/dev/null; echo 19 2>/dev/null >/proc/self/autogroup || true; "


@dataclass(frozen=True)
class Job:
    part: Part
    process: subprocess.Popen[bytes]
    started_at: float


@dataclass
class Driver:
    table: Table
    checkout: Checkout
    results: Results
    jobs: int
    running: dict[int, Job] = field(default_factory=dict)  # by PID
    finished: dict[str, Result] = field(default_factory=dict)

    def run(self, parts: list[Part]) -> None:
        pending = list(parts)
        try:
            while pending or self.running:
                chosen = startable(pending, [job.part for job in self.running.values()], self.jobs)
                for part in chosen:
                    pending.remove(part)
                    self.start(part)

                if not chosen:
                    self.wait_for_one()
        finally:
            self.stop_all()

    def start(self, part: Part) -> None:
        self.results.clear(part.name)
        if any(self.finished[name].verdict != "passed" for name in part.needs):
            self.finish(part, "BLOCKED")
            return

        print(f"-- {part.name} started", flush=True)
        started_at = time.monotonic()
        environment = os.environ | {"CPU_TIME_FILE": str(self.results.path(part.name, "cpu"))}
        with self.results.path(part.name, "log").open("ab") as log:
            process = subprocess.Popen(command_line(part), stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment)

        self.running[process.pid] = Job(part, process, started_at)

    def wait_for_one(self) -> None:
        pid, status, usage = os.wait4(-1, 0)
        job = self.running.pop(pid, None)
        if job is None:  # an orphan, if this is a container's first process
            return

        job.process.returncode = os.waitstatus_to_exitcode(status)
        wall_seconds = time.monotonic() - job.started_at

        # Processes that die with their PID namespace count only in their cgroup, which .ci/lib/isolated reads.
        cgroup_seconds = sum(map(float, self.results.path(job.part.name, "cpu").read_text().split()))
        cpu_seconds = max(usage.ru_utime + usage.ru_stime, cgroup_seconds)

        self.finish(job.part, verdict_of(job, wall_seconds), wall_seconds, cpu_seconds)

    def finish(self, part: Part, verdict: Verdict, wall_seconds: float = 0, cpu_seconds: float = 0) -> None:
        fingerprint = self.checkout.fingerprint(self.table, part.name)
        was_edited = fingerprint != read_checkout().fingerprint(self.table, part.name)
        if was_edited or any(self.finished[name].fingerprint == EDITED for name in part.needs):
            fingerprint = EDITED

        result = Result(verdict, self.checkout.commit, fingerprint, wall_seconds, cpu_seconds)
        self.finished[part.name] = result
        self.results.save(part.name, result)
        print_part(part.name, result, self.results.log(part.name))

    def stop_all(self) -> None:
        for job in self.running.values():
            job.process.terminate()

        for job in self.running.values():
            job.process.wait()
            print_failure(job.part.name, "interrupted", self.results.log(job.part.name))


def command_line(part: Part) -> list[str]:
    """Each part has its own session and process group, to which `timeout` passes a signal on."""
    priority = LOWER_PRIORITY if part.load is Load.COMPILE else ""
    shell = ["bash", "-euo", "pipefail", "-c", f"{priority}. .ci/lib/setup; {part.command}"]
    return ["setsid", "timeout", "--kill-after=30", str(part.timeout), *shell]


def verdict_of(job: Job, wall_seconds: float) -> Verdict:
    if job.process.returncode == 0:
        return "passed"

    if job.process.returncode == NOT_RUN_STATUS and job.part.tier is Tier.LONG:
        return "not run"

    return "TIMEOUT" if wall_seconds >= job.part.timeout else "FAILED"
