"""What the processes of one pod see: its own address, its volumes at their paths, and its environment. Unknown fields are errors."""

import itertools
import re
import shutil
from pathlib import Path

from .basics import Json, run
from .control_plane import BRIDGE, CORE, HOST, PORT, SUBNET, ControlPlane

# The user of the Dockerfile.
USER = 65532
UNITS = {"Mi": 1 << 20, "Gi": 1 << 30}
_host_numbers = itertools.count(2)


class Sandbox:
    def __init__(self, api: ControlPlane, pod: Json, binary: Path) -> None:
        self._api = api
        self._pod = pod
        [self.container] = pod["spec"]["containers"]
        number = next(_host_numbers)
        self.ip = f"{SUBNET}.{number}"
        self._network = f"pod{number}"
        self._connect()
        self._directories = {volume["name"]: self._directory(volume) for volume in pod["spec"]["volumes"]}
        self._options = {
            one["name"]: [*self._image(one, binary), *self._mounts(one), "--remount-ro", "/", *self._environment(one)]
            for one in [*pod["spec"].get("initContainers", []), self.container]
        }

    def command(self, words: list[str], container: Json | None = None) -> list[str]:
        """Runs `words` in the pod, as the first process of a namespace and as the only child of this command."""
        isolated = ["bwrap", "--unshare-pid", "--as-pid-1", *self._options[(container or self.container)["name"]]]
        unprivileged = ["setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups"]
        return ["nsenter", f"--net=/run/netns/{self._network}", *isolated, *unprivileged, *words]

    def disconnect(self) -> None:
        run("ip", "link", "delete", self._network)
        run("ip", "netns", "delete", self._network)

    def _connect(self) -> None:
        name = self._network
        for line in [
            f"netns add {name}",
            f"link add {name} up master {BRIDGE} type veth peer name eth0 netns {name}",
            f"-n {name} addr add {self.ip}/24 dev eth0",
            f"-n {name} link set eth0 up",
            f"-n {name} link set lo up",
        ]:
            run("ip", *line.split())

    def _image(self, container: Json, binary: Path) -> list[str]:
        system = [word for path in ["/usr", "/lib", "/lib64"] for word in ["--ro-bind-try", path, path]]
        if container["image"].startswith("rclone/rclone:"):
            system += ["--tmpfs", "/usr/local/bin", "--ro-bind", str(shutil.which("rclone")), "/usr/local/bin/rclone"]
        hosts = "stale-hosts" if self._pod["metadata"]["name"].endswith("-0") else "hosts"
        names = ["--symlink", f"/dns/{hosts}", "/etc/hosts", "--symlink", "/dns/nsswitch.conf", "/etc/nsswitch.conf"]
        own = ["--dir", "/image", "--ro-bind", str(binary), "/image/ringkv", "--ro-bind", str(self._api.state / "dns"), "/dns"]
        return [*system, *own, "--dir", "/etc", *names, "--proc", "/proc", "--dev", "/dev"]

    def _mounts(self, container: Json) -> list[str]:
        options = []
        for mount in container["volumeMounts"]:
            kind = "--ro-bind" if mount.get("readOnly") else "--bind"
            options += ["--dir", mount["mountPath"], kind, str(self._directories[mount["name"]]), mount["mountPath"]]
        return options

    def _directory(self, volume: Json) -> Path:
        if "persistentVolumeClaim" in volume:
            claim = self._api.call("GET", f"{CORE}/persistentvolumeclaims/{volume['persistentVolumeClaim']['claimName']}")
            directory = self._api.state / str(claim["spec"]["volumeName"])
            directory.mkdir(exist_ok=True)
            shutil.chown(directory, group=self._pod["spec"]["securityContext"]["fsGroup"])
            directory.chmod(0o2770)
            return directory
        directory = self._api.state / f"{self._network}-{volume['name']}"
        directory.mkdir()
        if "emptyDir" in volume:
            directory.chmod(0o777)
            return directory
        for source in volume["projected"]["sources"] if "projected" in volume else [volume]:
            for name, text in self._files(source).items():
                (directory / name).write_text(text)
        return directory

    def _files(self, source: Json) -> dict[str, str]:
        match source:
            case {"secret": {"secretName": name, "items": items}}:
                return {item["path"]: self._api.secret(name)[item["key"]] for item in items}
            case {"secret": {"secretName": name}}:
                return self._api.secret(name)
            case {"configMap": {"name": name, "items": items}}:
                return {item["path"]: self._api.call("GET", f"{CORE}/configmaps/{name}")["data"][item["key"]] for item in items}
            case {"downwardAPI": {"items": items}}:
                return {item["path"]: self._value(item) for item in items}
            case {"serviceAccountToken": {"path": path}}:
                account = self._pod["spec"]["serviceAccountName"]
                owner = {"apiVersion": "v1", "kind": "Pod", "name": self._pod["metadata"]["name"]}
                granted = self._api.call("POST", f"{CORE}/serviceaccounts/{account}/token", {"spec": {"boundObjectRef": owner}})
                return {path: granted["status"]["token"]}
        raise AssertionError(f"unknown kind of volume: {source}")

    def _environment(self, container: Json) -> list[str]:
        values = {"PATH": "/image:/usr/local/sbin:/usr/bin", "KUBERNETES_SERVICE_HOST": HOST, "KUBERNETES_SERVICE_PORT": str(PORT)}
        for source in container.get("envFrom", []):
            values.update(self._api.secret(source["secretRef"]["name"]))
        for variable in container.get("env", []):
            if "valueFrom" in variable:
                values[variable["name"]] = self._value(variable["valueFrom"])
            else:
                values[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda found: values[found[1]], variable["value"])
        return ["--clearenv", *(word for pair in values.items() for word in ["--setenv", *pair])]

    def _value(self, source: Json) -> str:
        match source:
            case {"fieldRef": {"fieldPath": path}} if found := re.fullmatch(r"metadata\.(\w+)(?:\['(.+)'\])?", path):
                field = self._pod["metadata"][found[1]]
                return str(field[found[2]] if found[2] else field)
            case {"secretKeyRef": {"name": name, "key": key}}:
                return self._api.secret(name)[key]
            case {"resourceFieldRef": {"resource": "limits.memory"}}:
                amount = self.container["resources"]["limits"]["memory"]
                return str(int(amount[:-2]) * UNITS[amount[-2:]])
        raise AssertionError(f"unknown source of a value: {source}")
