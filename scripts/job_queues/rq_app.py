"""RQ with its forking worker. Arguments: `work` or `produce`, and the port."""

import sys

from redis import Redis, Sentinel  # type: ignore[import-not-found]
from redis.backoff import ConstantBackoff  # type: ignore[import-not-found]
from redis.retry import Retry  # type: ignore[import-not-found]
from redis.sentinel import SentinelManagedConnection  # type: ignore[import-not-found]
from rq import Queue, Worker  # type: ignore[import-not-found]

from job_queues.roles import SENTINELS, produce, report

FOR_EVER = -1


class FollowingConnection(SentinelManagedConnection):  # type: ignore[misc]
    """redis-py would repeat a command at the old master's address (docs/failover.md)."""

    def send_packed_command(self, command: object, check_health: bool = True) -> None:
        self.connect()
        super().send_packed_command(command, check_health)

    def read_response(self, *arguments: object, **options: object) -> object:
        # Otherwise a worker that is stopped in BLMOVE sends its last commands behind that.
        return super().read_response(*arguments, **{"disconnect_on_error": True, **options})


def main() -> None:
    """Runs one role."""
    role, port = sys.argv[1:]
    # A busy worker exits when redis-py gives up, so this has to outlast an outage (docs/errors.md).
    retry = Retry(ConstantBackoff(1), retries=120)
    if SENTINELS:
        sentinel = Sentinel(SENTINELS, sentinel_kwargs={"socket_timeout": 1, "retry": None})
        connection = sentinel.master_for("{rq}", retry=retry, connection_class=FollowingConnection)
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
