"""Celery with its default options, and the node as broker and result backend. Arguments: `work` or `produce`, and the port."""

import sys
import warnings

from celery import Celery  # type: ignore[import-not-found]

from job_queues.roles import SENTINELS, produce, report


def main() -> None:
    """Runs one role."""
    role, port = sys.argv[1:]
    url = ";".join(f"sentinel://{host}:{port}" for host, port in SENTINELS) or f"redis://127.0.0.1:{port}"
    app = Celery(broker=url, backend=url)
    if SENTINELS:
        app.conf.broker_transport_options = app.conf.result_backend_transport_options = {"master_name": "tag-celery"}
    task = app.task(report)
    if role == "work":
        # In a container the user is often root.
        warnings.filterwarnings("ignore", message="You're running the worker with superuser")
        app.worker_main(["--quiet", "worker", "--concurrency=2", "--loglevel=WARNING"])
    else:
        produce(lambda job: task.apply_async(("ran", job), task_id=job), lambda job: app.backend.get_state(job) == "SUCCESS")


if __name__ == "__main__":
    main()
