"""Backups in S3: of a full cache that grows, shrinks and loses all its volumes, and for a standby."""

import secrets

from .basics import run, wait_until
from .control_plane import CORE, HOST, ControlPlane
from .load import Load
from .machines import Machines
from .release import Release

PORT = 9000
VALUE = 20_000 * "x"


def serve_bucket(api: ControlPlane, name: str, port: int) -> str:
    """Starts a server with one bucket, and adds a Secret of this name, and one with a wrong key. Returns the key."""
    key = secrets.token_hex(16)
    (api.state / name / "bucket").mkdir(parents=True)
    api.start("rclone", f"serve s3 {name} --addr {HOST}:{port} --auth-key trial,{key} --config /dev/null")
    variables = {"RCLONE_S3_PROVIDER": "Rclone", "RCLONE_S3_ENDPOINT": f"http://{HOST}:{port}", "RCLONE_S3_ACCESS_KEY_ID": "trial"}
    for secret, value in [(name, key), (f"wrong-{name}", key[::-1])]:
        data = {**variables, "RCLONE_S3_SECRET_ACCESS_KEY": value}
        api.call("POST", f"{CORE}/secrets", {"metadata": {"name": secret}, "stringData": data})
    return key


def standby(machines: Machines) -> None:
    serve_bucket(machines.api, "moments", PORT + 1)
    backup = {"enabled": True, "everySeconds": 2, "remote": ":s3:bucket/main", "existingSecret": "moments"}
    main = Release(machines, "ringkv-main", {"backup": backup})
    spare = Release(machines, "ringkv-spare", {"backup": backup, "restore.enabled": True, "restore.follow": True})
    for release in main, spare:
        release.settle()
    wait_until("the standby has a moment", lambda: "standby_loading:0" in str(spare.connect().call("INFO", "persistence")))
    main.connect().call("MSET", "a", "1", "b", "2")
    wait_until("the standby has the keys", lambda: "keys_held:2" in str(spare.connect().call("INFO", "ring")))
    run("helm", "uninstall", main.name)
    spare.apply({"restore.follow": False})
    job = spare.wait_for_job(f"{spare.name}-restore-")
    assert job.exit_code == 0, job.log.read_text()
    wait_until("it has a backup of its own", lambda: spare.status().get("last_backup_age_seconds") is not None)
    assert spare.connect().call("MGET", "a", "b") == ["1", "2"]
    spare.uninstall()


def cache(machines: Machines) -> None:
    api, key = machines.api, serve_bucket(machines.api, "s3", PORT)
    bucket = api.state / "s3/bucket"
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
    kept = [file.name for file in good if not file.with_name("held.txt").exists()]
    assert kept == 2 * ["dump.rdb", "keys.json", "users-and-settings"], good

    for wrong in [{"existingSecret": "wrong-s3"}, {"remote": ":s3:typo"}]:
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
