"""Writes with redis-py and its default options until it is killed, for failover.py.

Arguments: the way to the nodes (sentinel, haproxy or cluster), a prefix for keys, and the ports.
Prints the key and the time of each acknowledged write.
"""

import itertools
import sys
import time

import redis  # type: ignore[import-not-found]

HOST = "127.0.0.1"
PAUSE_SECONDS = 0.002


def connect(way: str, ports: list[int]) -> redis.Redis:
    if way == "sentinel":
        return redis.Sentinel([(HOST, port) for port in ports]).master_for("mymaster")
    if way == "cluster":
        return redis.RedisCluster(startup_nodes=[redis.cluster.ClusterNode(HOST, port) for port in ports])
    return redis.Redis(HOST, ports[0])


def main() -> None:
    way, prefix, *ports = sys.argv[1:]
    client = connect(way, [int(port) for port in ports])
    for number in itertools.count():
        try:
            client.set(f"{prefix}:{number}", "written")
            print(f"{prefix}:{number}", time.time(), flush=True)
        except (redis.RedisError, redis.exceptions.RedisClusterException) as error:
            print(f"redis-py: {error!r}", file=sys.stderr)
        time.sleep(PAUSE_SECONDS)


if __name__ == "__main__":
    main()
