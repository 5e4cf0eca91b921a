"""Writes the copyright notices and licences of all code that is linked into the ringkv binary. Argument: the file to write.

The texts are those of the crates in Cargo.lock and of the Rust toolchain. Tests, macros and build tools are not linked, and are left out.
"""

import html
import json
import re
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
TARGETS = ("x86_64-unknown-linux-gnu", "aarch64-unknown-linux-gnu")
LICENCE_PATH = re.compile(r"(^|/)(un)?(licen[cs]e|copying|copyright|notice)", re.IGNORECASE)
# A file that only names a licence has none of these phrases.
GRANT = re.compile(r"permission\s+(is\s+(hereby\s+)?granted|to\s+use)|redistribution\s+and\s+use|terms\s+and\s+conditions", re.IGNORECASE)
SOURCE_SUFFIXES = {".rs", ".c", ".h", ".inl", ".S", ".pl"}
COPYRIGHT_COMMENT = re.compile(r"^[ /*#!]+(Copyright (?:\([cC]\) )?\d{4}.*?)[ */]*$", re.MULTILINE)
UNLINKED_DIRECTORIES = {"benches", "examples", "msvc_compat", "test", "test_data", "tests"}
# What the crates with a native library link. Such code may come from a build dependency, so each new one has to be looked at.
NATIVE_CODE = {
    "mlua-sys": "the bindings to Lua",
    "ring": "with parts of BoringSSL and fiat-crypto",
    "tikv-jemalloc-sys": "with jemalloc",
}
# Crates that are published without the licence of their repository, and the crate of that repository which has it.
LICENCE_IN = {"mlua-sys": "mlua"}
# The toolchain's notices for the standard library name these licences.
STANDARD_LIBRARY_LICENCES = ("Apache-2.0", "BSD-2-Clause", "MIT", "Unicode-3.0")


@dataclass(frozen=True)
class Crate:
    name: str
    version: str
    licence: str
    directory: Path
    is_native: bool


@dataclass(frozen=True)
class Notice:
    title: str
    # Each text by the name of its source.
    texts: dict[str, str]


def output_of(*command: str) -> str:
    result = subprocess.run(command, check=False, stdout=subprocess.PIPE, encoding="utf-8")
    if result.returncode != 0:
        sys.exit(f"notices: '{' '.join(command)}' failed, see above")
    return result.stdout


def cargo(*arguments: str) -> str:
    return output_of("cargo", *arguments, "--locked", f"--manifest-path={ROOT / 'Cargo.toml'}")


def read(path: Path) -> str:
    if not path.is_file():
        sys.exit(f"notices: {path} is missing")
    return path.read_text(encoding="utf-8")


def foreign_crates() -> list[Crate]:
    platforms = [f"--filter-platform={target}" for target in TARGETS]
    packages = json.loads(cargo("metadata", "--format-version=1", *platforms))["packages"]
    crates = []
    for package in packages:
        if package["source"] is not None:
            licence = package["license"] or "see its files"
            directory = Path(package["manifest_path"]).parent
            crates.append(Crate(package["name"], package["version"], licence, directory, package["links"] is not None))
    return crates


def linked_crates(crates: list[Crate]) -> list[Crate]:
    """`cargo metadata` adds the features that tests ask for, and with them further crates. `cargo tree` does not."""
    targets = [f"--target={target}" for target in TARGETS]
    tree = cargo("tree", "--package=ringkv", "--edges=normal,no-proc-macro", "--prefix=none", *targets)
    linked = set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))
    return [crate for crate in crates if (crate.name, crate.version) in linked]


def files_of(crate: Crate) -> dict[str, Path]:
    files = {}
    for path in sorted(crate.directory.rglob("*")):
        relative = path.relative_to(crate.directory)
        if path.is_file() and UNLINKED_DIRECTORIES.isdisjoint(relative.parts):
            files[relative.as_posix()] = path
    return files


def licences_of(crate: Crate) -> dict[str, str]:
    """Includes those in subdirectories, which belong to the code that the crate bundles."""
    return {name: read(path) for name, path in files_of(crate).items() if LICENCE_PATH.search(name) and path.suffix not in SOURCE_SUFFIXES}


def copyrights_of(crate: Crate) -> list[str]:
    """Some holders are named only at the top of their source files, as in ring."""
    lines = set()
    for path in files_of(crate).values():
        if path.suffix in SOURCE_SUFFIXES:
            lines.update(COPYRIGHT_COMMENT.findall(read(path)))
    return sorted(lines)


def crate_notice(crate: Crate, by_name: dict[str, Crate]) -> Notice:
    title = f"{crate.name} {crate.version} ({crate.licence})"
    texts = licences_of(by_name[LICENCE_IN[crate.name]] if crate.name in LICENCE_IN else crate)
    if not any(GRANT.search(text) for text in texts.values()):
        sys.exit(f"notices: {title} is linked, but has no licence text in {crate.directory}: see LICENCE_IN in scripts/notices.py")
    if crate.is_native:
        if crate.name not in NATIVE_CODE:
            sys.exit(f"notices: {title} links a native library: cover its licence in scripts/notices.py, and add it to NATIVE_CODE")
        title += f", {NATIVE_CODE[crate.name]}"
    copyrights = copyrights_of(crate)
    if copyrights:
        texts["notices in the source files"] = "\n".join(copyrights)
    return Notice(title, texts)


def lua_notice(source: Crate) -> Notice:
    """crates/lua/build.rs compiles Lua from a build dependency, which has Lua's licence only in a comment."""
    header = source.directory / "lua-5.1.5/lua.h"
    comment = re.search(r"^\* Copyright .*?(?=^\*\*)", read(header), re.MULTILINE | re.DOTALL)
    if comment is None:
        sys.exit(f"notices: Lua is linked, but {header} has no licence text")
    return Notice("Lua 5.1.5 (MIT)", {"lua.h": re.sub(r"^\* ?", "", comment[0], flags=re.MULTILINE)})


def standard_library_notice() -> Notice:
    directory = Path(output_of("rustc", "--print=sysroot").strip()) / "share/doc/rust"
    page = read(directory / "COPYRIGHT-library.html")
    lines = html.unescape(re.sub(r"<[^>]*>", "", page)).splitlines()
    texts = {"COPYRIGHT-library.html": "\n".join(line.strip() for line in lines if line.strip())}
    for licence in STANDARD_LIBRARY_LICENCES:
        texts[licence] = read(directory / f"licenses/{licence}.txt")
    return Notice("The Rust standard library (MIT OR Apache-2.0)", texts)


def render(notices: list[Notice]) -> str:
    """Lists the titles, and then the texts. A text that several crates share is printed once."""
    parts = ["The ringkv binary contains the following software. Its notices and licences follow this list."]
    parts.append("\n".join(f"* {notice.title}" for notice in notices))
    first_places: dict[str, str] = {}
    for notice in notices:
        parts.append(f"======== {notice.title}")
        for name, text in notice.texts.items():
            words = " ".join(text.split())
            if words in first_places:
                parts.append(f"---- {name}: the same text as {first_places[words]}, above")
            else:
                first_places[words] = f"{name} of {notice.title}"
                parts += [f"---- {name}", text.strip("\n")]
    return "\n\n".join(parts) + "\n"


def main() -> None:
    if len(sys.argv) != 2 or sys.argv[1].startswith("-"):
        sys.exit("Usage: python3 scripts/notices.py FILE")
    crates = foreign_crates()
    by_name = {crate.name: crate for crate in crates}
    notices = [Notice("ringkv (MIT)", {"LICENSE": read(ROOT / "LICENSE")}), lua_notice(by_name["lua-src"])]
    notices += [crate_notice(crate, by_name) for crate in linked_crates(crates)]
    notices.append(standard_library_notice())
    Path(sys.argv[1]).write_text(render(notices), encoding="utf-8")


if __name__ == "__main__":
    main()
