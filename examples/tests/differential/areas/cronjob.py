"""CronJobs. Instead of waiting, a scenario moves a yearly schedule through the past weeks."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from random import Random

from ..area import Area
from ..player import Player, step_type
from ..shapes import EITHER, LONG_AGO, WEB, call, change, create, template
from ..values import Object, Shape, dig
from ..views import controller_view, event_view

TODAY = datetime.now(UTC)
DAY = 86400
ZONES = ("Europe/Berlin", "America/St_Johns", "Asia/Kathmandu", "Pacific/Kiritimati", "Etc/UTC")
SCHEDULES = ("@daily", "@weekly", "@monthly", "7 */6 * * *", "30 2 ? * SUN", "@every 77h", "0 0 31 2 *")
JOB = {"managedBy": "twin.test/scenario", "template": template(restartPolicy="Never")}


@step_type("cron-schedule")
def schedule_in_past(player: Player, days_ago: int) -> Object:
    day = TODAY - timedelta(days=days_ago)
    return player.call("merge", "CronJob", "c", {"spec": {"schedule": f"15 4 {day.day} {day.month} *"}})


@step_type("cron-job")
def end_job(player: Player, outcome: str, pick: int, minute: int) -> Object | None:
    """Completes, fails or deletes one of the unfinished Jobs."""
    names = sorted(job["metadata"]["name"] for job in player.all("Job") if not dig(job, "status.conditions"))
    if not names:
        return None

    name = names[pick % len(names)]
    if outcome == "delete":
        return player.call("delete", "Job", name, {"propagationPolicy": "Background"})

    time = f"2020-01-01T00:{minute:02}:00Z"
    types = ["SuccessCriteriaMet" if outcome == "Complete" else "FailureTarget", outcome]
    status = {
        "startTime": time,
        "completionTime": time if outcome == "Complete" else None,
        "conditions": [{"type": each, "status": "True"} for each in types],
    }
    return player.call("merge", "Job", f"{name}/status", {"status": status})


def cron_jobs(rng: Random) -> Iterator[Shape]:
    options = {
        "concurrencyPolicy": ("Allow", "Forbid", "Replace"),
        "successfulJobsHistoryLimit?": (0, 1),
        "failedJobsHistoryLimit?": (0, 2),
        "startingDeadlineSeconds??": (0, 25 * DAY, 90 * DAY),
        "suspend??": EITHER,
    }
    metadata = {"labels?": WEB, "annotations?": {"a": "b"}, "name??": "unused", "finalizers??": ["twin.test/hold"]}
    spec = {"schedule": "0 0 29 2 *", "timeZone?": ZONES, "jobTemplate": {"metadata": metadata, "spec": JOB}}

    owner = {"apiVersion": "batch/v1", "kind": "CronJob", "name": "c", "uid": "$UID(c)", "controller": True}
    manual = create("Job", "manual", {"ownerReferences": [owner]}, spec=JOB)
    outcomes = ("Complete", "Complete", "Failed", "delete")
    end = {"do": "cron-job", "outcome": outcomes, "pick": (0, 1), "minute": (1, 2, 3)}
    alter = (call("merge", "CronJob", "c", {"spec": options}), change("CronJob", "c", suspend=EITHER), manual)

    yield create("CronJob", "c", {"finalizers??": ["twin.test/hold"]}, spec=spec | options)
    for days_ago in (40, 30, 20, 10):
        past = {"do": "cron-schedule", "days_ago": days_ago}
        yield change("CronJob", "c", schedule=SCHEDULES) if rng.random() < (0.7 if days_ago == 10 else 0.1) else past

        if days_ago == 40:
            yield call("merge", "CronJob", "c/status", {"status": {"lastScheduleTime": LONG_AGO}})
        else:
            yield call("merge", "CronJob", "c", {"metadata": {"labels": {"resync": str(days_ago)}}})

        yield (end, end, alter)


def cron_view(player: Player, _: list[str]) -> Object:
    """Adds the schedule times, which are the same on both clusters."""
    times = [dig(cron, "status.lastScheduleTime") for cron in player.all("CronJob")]

    # With a stale cache, stock misses a Job that it has deleted itself.
    events = event_view(player)
    for key in [key for key in events if "SuccessfulDelete" in key and player.cluster.has_stock_controllers]:
        events.pop(key.replace("SuccessfulDelete Deleted job", "MissingJob Active job went missing:"), None)

    return controller_view(player, ["CronJob", "Job"]) | events | {"lastScheduleTime": times}


AREAS = {"cronjob": Area(cron_jobs, "CronJob Job Event", cron_view, cleanup="CronJob")}
