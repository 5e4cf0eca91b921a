"""A full cache with backups in S3: it grows, shrinks, loses all its volumes, and is restored."""

import secrets

from .basics import wait_until
from .control_plane import CORE, HOST
from .load import Load
from .machines import Machines
from .release import Release

PORT = 9000
VALUE = 20_000 * "x"


def cache(machines: Machines) -> None:
    api, key = machines.api, secrets.token_hex(16)
    bucket = api.state / "s3/bucket"
    bucket.mkdir(parents=True)
    api.start("rclone", f"serve s3 s3 --addr {HOST}:{PORT} --auth-key trial,{key} --config /dev/null")
    variables = {"RCLONE_S3_PROVIDER": "Rclone", "RCLONE_S3_ENDPOINT": f"http://{HOST}:{PORT}", "RCLONE_S3_ACCESS_KEY_ID": "trial"}
    for name, secret in [("s3", key), ("wrong", key[::-1])]:
        data = {**variables, "RCLONE_S3_SECRET_ACCESS_KEY": secret}
        api.call("POST", f"{CORE}/secrets", {"metadata": {"name": name}, "stringData": data})
    backup = {"enabled": True, "schedule": "0 0 29 2 *", "keep": 2, "remote": ":s3:bucket/cache", "existingSecret": "s3"}
    # The keys of the load have no expiry, so they have to stay.
    release = Release(machines, "ringkv-cache", {"backup": backup, "settings": {"maxmemory": "32mb", "maxmemory_policy": "volatile-lru"}})
    release.settle()
    load = Load(release)
    for count in [6, 3]:
        fill(release)
        with load.during(f"a full cache to {count} nodes"):
            release.apply({"replicaCount": count})
        assert release.run_backup().exit_code == 0
    total = release.connect().call("DBSIZE")
    assert release.run_backup().exit_code == 0
    good = sorted(bucket.glob("cache/*/*"))
    # Three nodes have about half of the keys of six, so the first backup may be held.
    assert [file.name for file in good if not file.with_name("held.txt").exists()] == 2 * ["dump.rdb", "keys.json"], good

    for wrong in [{"existingSecret": "wrong"}, {"remote": ":s3:typo"}]:
        release.apply({"backup": {**backup, **wrong}})
        assert release.run_backup().exit_code == 1
    assert "the last scheduled backup has failed; see its log" in release.status()["warnings"]
    assert sorted(bucket.glob("cache/*/*")) == good

    release.uninstall()
    claims = f"{CORE}/persistentvolumeclaims?labelSelector=app.kubernetes.io/instance={release.name}"
    api.call("DELETE", claims)
    wait_until("the volumes are gone", lambda: not api.items(claims))
    release.apply({"backup": backup, "restore.enabled": True})
    wait_until("the Service has a node", release.endpoints)
    assert release.connect().call("DBSIZE") == total, release.wait_for_job(f"{release.name}-restore-").log.read_text()
    release.settle()
    load.verify()
    release.connect().call("FLUSHALL")
    release.apply({})
    assert release.wait_for_job(f"{release.name}-restore-2").exit_code == 0 and release.connect().call("DBSIZE") == "0"
    assert not any(key in log.read_text() or key[::-1] in log.read_text() for log in api.state.glob("*.log"))
    release.uninstall()
    print(f"backups in S3, and a restore of all {total} keys after the loss of all volumes")


def fill(release: Release) -> None:
    """Writes more than the nodes can hold."""
    client, count = release.connect(), 1200 * release.values["replicaCount"]
    for number in range(count):
        client.call("SET", f"page:{count}:{number}", VALUE, "EX", "86400")
    assert int(str(client.call("EXISTS", *(f"page:{count}:{number}" for number in range(count))))) < count // 2
