"""Tests redis-py with TLS and a client certificate.

Arguments: the directory of the certificates, and a node's TLS and Sentinel ports.
"""

import asyncio
import sys
import unittest

import redis  # type: ignore[import-not-found]
import redis.asyncio  # type: ignore[import-not-found]

DIRECTORY, PORT, SENTINEL_PORT = sys.argv[1:]
SERVER = {"host": "127.0.0.1", "port": int(PORT), "socket_timeout": 20, "ssl": True, "ssl_ca_certs": f"{DIRECTORY}/ca.crt"}
OPTIONS = {**SERVER, "ssl_certfile": f"{DIRECTORY}/node.crt", "ssl_keyfile": f"{DIRECTORY}/node.key"}
VALUE = bytes(range(256)) * 1024


class Tls(unittest.TestCase):
    """Values of several TLS records, under enough keys that a cluster client uses every node."""

    def test_plain_and_cluster_clients(self) -> None:
        for kind in (redis.Redis, redis.RedisCluster):
            with kind(**OPTIONS) as client:
                for number in range(20):
                    client.set(f"py:tls:{number}", VALUE)
                    self.assertEqual(client.getdel(f"py:tls:{number}"), VALUE)

    def test_asyncio(self) -> None:
        async def echo() -> object:
            async with redis.asyncio.Redis(**OPTIONS) as client:
                return await client.echo(VALUE)

        self.assertEqual(asyncio.run(echo()), VALUE)

    def test_a_sentinel_sends_a_client_with_tls_to_a_tls_port(self) -> None:
        tls = {name: value for name, value in OPTIONS.items() if name not in ("host", "port")}
        sentinel = redis.Sentinel([("127.0.0.1", int(SENTINEL_PORT))], sentinel_kwargs=tls, **tls)
        self.assertEqual(sentinel.master_for("mymaster").echo(VALUE), VALUE)

    def test_a_client_without_a_certificate_is_refused(self) -> None:
        with self.assertRaises(redis.ConnectionError):
            redis.Redis(**SERVER, retry=None).ping()


if __name__ == "__main__":
    unittest.main(argv=sys.argv[:1])
