"""Applications of real job queues, and the faults that scripts/job_queue_soak.sh takes them through."""
