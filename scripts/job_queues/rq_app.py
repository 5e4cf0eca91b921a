"""RQ with its forking worker. Arguments: `work` or `produce`, and the port."""

import sys

from redis import Redis, Sentinel  # type: ignore[import-not-found]
from redis.backoff import ConstantBackoff  # type: ignore[import-not-found]
from redis.retry import Retry  # type: ignore[import-not-found]
from rq import Queue, Worker  # type: ignore[import-not-found]

from job_queues.roles import SENTINELS, produce, report

FOR_EVER = -1


def main() -> None:
    """Runs one role."""
    role, port = sys.argv[1:]
    # A busy worker exits when redis-py gives up, so this has to outlast an outage (docs/errors.md).
    retry = Retry(ConstantBackoff(1), retries=120)
    if SENTINELS:
        connection = Sentinel(SENTINELS, sentinel_kwargs={"socket_timeout": 1, "retry": None}).master_for("{rq}", retry=retry)
    else:
        connection = Redis("127.0.0.1", int(port), retry=retry)
    queue = Queue(connection=connection)
    if role == "work":
        Worker([queue], connection=connection).work(logging_level="WARNING")
    else:
        produce(
            lambda job: queue.enqueue(report, "ran", job, job_id=job, result_ttl=FOR_EVER),
            lambda job: queue.fetch_job(job).is_finished,
        )


if __name__ == "__main__":
    main()
