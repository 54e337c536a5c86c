"""What the time since their deletion means for Jobs and CronJobs."""

from datetime import UTC, datetime

from vard_http._kubernetes.decoding import dig_list
from vard_http._kubernetes.editing import with_field
from vard_http._kubernetes.objects import Object, parse_time


def has_expired(job: Object, now: float) -> bool:
    """Returns whether a finished Job has outlived its `ttlSecondsAfterFinished`.

    Its controller would delete such a Job as soon as it is back.
    """
    seconds = job.get("spec", "ttlSecondsAfterFinished")
    if not job.is_finished_job or not isinstance(seconds, int):
        return False
    conditions = dig_list(job.document, "status", "conditions")
    finished = max(parse_time(condition.get("lastTransitionTime")) for condition in conditions)
    return finished > 0 and finished + seconds <= now


def can_skip_missed_runs(each: Object) -> bool:
    return each.resource == "cronjobs" and each.get("apiVersion") == "batch/v1"


def without_missed_runs(cron_job: Object, now: float) -> bytes:
    """Returns the CronJob's stored value with its last scheduled time set to `now`.

    Otherwise its controller would start the last missed run at once, before the application is up.
    """
    return with_field(cron_job, ("status", "lastScheduleTime"), datetime.fromtimestamp(now, UTC))
