#!/usr/bin/env bash
# Builds and checks the files of a release, and puts them into target/dist: a stripped binary and a wheel each for x86-64 and ARM64,
# the Debian package for x86-64, the source package, the licence notices of the binaries, and SHA256SUMS. The binaries need glibc 2.28
# or later, and that for ARM64 works with pages of up to 64 KiB. Runs smoke.sh on the server of each package, for ARM64 under qemu.
# Uploads nothing, and leaves no target/dist if a build or a check fails. The binary for x86-64 is built twice: the first build runs
# bench/drivers/train.py, and the compiler optimises the second one by that profile.
#
# Usage: scripts/release.sh [--tag TAG] [--only PART] [--help]
#
#   --tag TAG    stops before the build unless TAG is "v" and the version in Cargo.toml
#   --only PART  makes only the files of source, x86_64 or aarch64
#
# Needs Debian or Ubuntu on x86-64, and cargo-deb. Installs maturin and zig from PyPI into target/release-tools, and a missing Rust
# target and llvm-profdata with rustup. Other missing tools are installed or, where that is not possible, named.
# Environment: QEMU_LD_PREFIX names the directory with the C library for ARM64 (default: that of the package libc6-arm64-cross).
# LLVM_PROFDATA names an llvm-profdata of the LLVM version that `rustc -vV` shows, such as that of conda-forge's llvm-tools.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

PARTS=(source x86_64 aarch64)
# The oldest glibc that the binaries start with.
GLIBC=2.28
MANYLINUX=manylinux_${GLIBC/./_}
# The base 2 logarithm of the largest page size of each architecture's kernels. jemalloc refuses to start with pages that are larger
# than those it was built for.
declare -A PAGE_BITS=([x86_64]=12 [aarch64]=16)
ARM_EMULATOR='qemu-aarch64'
# maturin takes licence files only from the directory of pyproject.toml.
NOTICES=deploy/wheel/NOTICES.txt

TAG=''
ONLY=''
VERSION=''
# The files stay in this directory until all checks have passed.
STAGE=''

# ---- tools ----

# require_rust_target TARGET
require_rust_target() {
    if [[ -d $(rustc --print target-libdir --target "$1") ]]; then return; fi
    command -v rustup >/dev/null || die "Rust's standard library for $1 is missing: install it, or install Rust with rustup"
    rustup target add "$1" </dev/null || die "rustup could not add the target $1, see above"
}

# Sets LLVM_PROFDATA to the program that merges profiles.
require_llvm_profdata() {
    if [[ -n ${LLVM_PROFDATA:-} ]]; then
        command -v "$LLVM_PROFDATA" >/dev/null || die "LLVM_PROFDATA is '$LLVM_PROFDATA', which is no program: correct or unset it"
        return
    fi
    LLVM_PROFDATA=$(rustc --print target-libdir)/../bin/llvm-profdata
    [[ -x $LLVM_PROFDATA ]] || rustup component add llvm-tools </dev/null \
        || die "rustup could not add llvm-tools: install llvm-profdata in another way, and set LLVM_PROFDATA"
}

# Sets QEMU_LD_PREFIX to a directory with the C library for ARM64, and notes if that is missing.
find_arm_libc() {
    local loader=lib/ld-linux-aarch64.so.1
    if [[ -n ${QEMU_LD_PREFIX:-} ]]; then
        [[ -f $QEMU_LD_PREFIX/$loader ]] || die "QEMU_LD_PREFIX is '$QEMU_LD_PREFIX', which has no $loader: correct or unset it"
        return
    fi
    export QEMU_LD_PREFIX=/usr/aarch64-linux-gnu
    [[ -f $QEMU_LD_PREFIX/$loader ]] || note_missing_package "libc-for-ARM64" libc6-arm64-cross
}

# Puts maturin and zig on the PATH. They are installed once, and again when the requirements change.
require_maturin() {
    local venv=$ROOT/target/release-tools
    local requirements=scripts/release-requirements.txt
    if ! cmp -s "$requirements" "$venv/installed.txt"; then
        say "installing the packages of $requirements from PyPI into target/release-tools"
        make_venv "$venv" "$requirements"
    fi
    PATH=$venv/bin:$PATH
}

# Requires the tools of the checks too, so that none is found missing after the builds.
require_tools() {
    local part
    note_missing_build_tools
    note_missing_tools redis-cli:redis-tools redis-benchmark:redis-tools redis-server readelf:binutils
    for part in "${PARTS[@]}"; do
        case $part in
            source) note_missing_tools git ;;
            x86_64)
                cargo deb --version &>/dev/null || note_missing cargo-deb "install it with: cargo install cargo-deb"
                note_missing_tools dpkg-shlibdeps:dpkg-dev
                ;;
            aarch64)
                note_missing_tools "$ARM_EMULATOR:qemu-user"
                find_arm_libc
                ;;
        esac
    done
    install_or_name_missing
    require_redis_py
    for part in "${PARTS[@]}"; do
        [[ $part != source ]] || continue
        require_rust_target "$part-unknown-linux-gnu"
        require_maturin
        [[ $part != x86_64 ]] || require_llvm_profdata
    done
}

# ---- building ----

# binary_of ARCH: prints the path of the binary for ARCH.
binary_of() {
    printf '%s/ringkv-%s-linux-%s' "$STAGE" "$VERSION" "$1"
}

# Writes the notices for the wheels, and a copy that goes with the bare binaries.
make_notices() {
    python3 scripts/notices.py "$NOTICES" || die "the licence notices could not be made, see above"
    cp "$NOTICES" "$STAGE/ringkv-$VERSION-NOTICES.txt"
}

# install_wheel PYTHON DIRECTORY OPTION...: installs the wheel that pip chooses among those in DIRECTORY.
install_wheel() {
    "$1" -m pip install --quiet --disable-pip-version-check --no-index --find-links "$2" "${@:3}" ringkv </dev/null \
        || die "pip could not install the wheel, see above"
}

# build_wheel ARCH DIRECTORY BINARY FLAGS [OPTION...]: builds the wheel into DIRECTORY, with further flags for the compiler and
# options for maturin. BINARY is taken from the wheel, so that it needs no build of its own.
build_wheel() {
    local unpacked
    run_interruptible env -C deploy/wheel JEMALLOC_SYS_WITH_LG_PAGE="${PAGE_BITS[$1]}" RUSTFLAGS="${RUSTFLAGS:-} $4" \
        maturin build --release --locked --strip --zig --target "$1-unknown-linux-gnu" \
        --compatibility "$MANYLINUX" --out "$2" "${@:5}" || die "the build for $1 failed, see above"
    unpacked=$(mktemp -d --tmpdir="$TEMP")
    install_wheel python3 "$2" --platform "${MANYLINUX}_$1" --only-binary :all: --target "$unpacked"
    check_notices "$unpacked"/ringkv-*.dist-info/licenses/NOTICES.txt "the wheel for $1"
    install "$unpacked/bin/ringkv" "$3"
}

# make_profile FILE: the names of functions in a profile depend on how they were built. So it is made anew for each release, by a
# build that differs from the final one only in its flags.
make_profile() {
    say "Building ringkv $VERSION for x86_64 with counters, and running the training loads."
    # zig cannot link the library that writes the counts. This binary runs only here, so it may need this machine's glibc.
    build_wheel x86_64 "$TEMP/counting-wheel" "$TEMP/counting-ringkv" "-Cprofile-generate=$TEMP/counts -Clinker=cc" --auditwheel skip
    mkdir "$TEMP/training"
    run_interruptible env RINGKV_BIN="$TEMP/counting-ringkv" python3 bench/drivers/train.py "$TEMP/training" \
        || die "the training loads failed, see above"
    "$LLVM_PROFDATA" merge --output "$1" "$TEMP"/counts/*.profraw || die "llvm-profdata could not merge the counts, see above"
}

build_debian_package() {
    say "Building the Debian package."
    # In the usual target directory, deb.sh would replace the binary of `cargo build --release`.
    run_interruptible env CARGO_TARGET_DIR="$TEMP/deb" RINGKV_BIN="$(binary_of x86_64)" scripts/deb.sh \
        || die "deb.sh failed, see above"
    # The dependency is computed from this machine's glibc. Since 2.34 that has the thread functions in another library, and the
    # package would ask for 2.34, which the binary does not need.
    dpkg-deb --raw-extract "$TEMP"/deb/debian/ringkv_*.deb "$TEMP/deb/files"
    sed -i "/^Depends:/s/libc6 ([^)]*)/libc6 (>= $GLIBC)/" "$TEMP/deb/files/DEBIAN/control"
    # Ubuntu's default is zstd, which Debian cannot read before version 12.
    dpkg-deb --root-owner-group -Zxz --build "$TEMP/deb/files" "$STAGE"
}

# ---- checking ----

# check_glibc FILE: no symbol is newer than GLIBC.
check_glibc() {
    local newest
    newest=$(readelf --wide --version-info "$1" | sed -n 's/.*Name: GLIBC_\([^ ]*\).*/\1/p' | sort --version-sort | tail -n 1)
    [[ -n $newest ]] || die "${1##*/} is not linked with glibc: check RUSTFLAGS and cargo's configuration"
    printf '%s\n' "$newest" "$GLIBC" | sort --version-sort --check=quiet \
        || die "${1##*/} needs glibc $newest instead of $GLIBC: check that no setting replaces zig as the linker"
}

# check_stripped FILE
check_stripped() {
    local sections
    sections=$(readelf --wide --section-headers "$1")
    [[ $sections != *.symtab* && $sections != *.debug_info* ]] \
        || die "${1##*/} is not stripped: check RUSTFLAGS and cargo's configuration"
}

# check_alignment FILE PAGE_BYTES: a kernel with such pages can map each segment.
check_alignment() {
    local alignments alignment
    alignments=$(readelf --wide --program-headers "$1" | awk '$1 == "LOAD" { print $NF }')
    [[ -n $alignments ]] || die "readelf shows no loadable segment in ${1##*/}"
    for alignment in $alignments; do
        ((alignment >= $2)) || die "${1##*/} has a segment aligned to $((alignment)) bytes: link it with -z max-page-size=$2"
    done
}

# check_allocator PAGE_BYTES COMMAND...: the binary that COMMAND runs starts, and its jemalloc reports this page size.
check_allocator() {
    local wanted=$1 report found
    shift
    report=$(_RJEM_MALLOC_CONF=stats_print:true timeout 60 "$@" --version 2>&1 </dev/null) || die "'$* --version' failed: $report"
    found=$(sed -n 's/^Page size: //p' <<<"$report")
    [[ $found == "$wanted" ]] || die "jemalloc in '$*' reports the page size '$found' instead of $wanted:" \
        "check that nothing overrides JEMALLOC_SYS_WITH_LG_PAGE"
}

# check_notices FILE PACKAGE
check_notices() {
    cmp "$NOTICES" "$1" || die "$2 lacks the licence notices of $NOTICES"
}

# check_binary FILE ARCH [EMULATOR]
check_binary() {
    local page_bytes=$((1 << ${PAGE_BITS[$2]}))
    check_glibc "$1"
    check_stripped "$1"
    check_alignment "$1" "$page_bytes"
    check_allocator "$page_bytes" "${@:3}" "$1"
    say "${1##*/} is stripped, and is built for glibc $GLIBC and for pages of up to $((page_bytes / 1024)) KiB."
}

check_debian_package() {
    local depends
    depends=$(dpkg-deb --field "$STAGE"/*.deb Depends)
    [[ $depends == *"libc6 (>= $GLIBC)"* ]] \
        || die "the Debian package depends on '$depends', not on libc6 $GLIBC: see the warnings of cargo-deb above"
    say "The Debian package depends on $depends."
    dpkg-deb --extract "$STAGE"/*.deb "$TEMP/package"
    check_notices "$TEMP/package/usr/share/doc/ringkv/NOTICES.txt" "the Debian package"
    check_binary "$TEMP/package/usr/bin/ringkv" x86_64
    smoke_test "$TEMP/package/usr/bin/ringkv"
}

# smoke_test FILE OPTION...
smoke_test() {
    run_interruptible env RINGKV_BIN="$1" scripts/smoke.sh "${@:2}" || die "the smoke test of ${1##*/} failed, see above"
}

# ---- the run ----

# The source package has the whole workspace, since the package ringkv alone lacks the other crates.
release_source() {
    local name=ringkv-$VERSION changes
    say "Making the source package, installing it, and running the smoke test on its server."
    # The binaries are built from the working tree, so the package has its changes, too.
    # `git status` also refreshes the index, without which `git stash` fails on files that were only touched.
    git status --short --untracked-files=no || die "the source package can be made only in a clone with git's history"
    changes=$(git stash create)
    git archive --prefix "$name/" --output "$STAGE/$name.tar.gz" "${changes:-HEAD}"
    tar --extract --file "$STAGE/$name.tar.gz" --directory "$TEMP"
    run_interruptible env -C "$TEMP/$name" cargo install --locked --path . --root "$TEMP/installed" \
        || die "the source package could not be installed, see above; it has only the files that git tracks"
    smoke_test "$TEMP/installed/bin/ringkv"
}

release_x86_64() {
    make_profile "$TEMP/ringkv.profdata"
    say "Building ringkv $VERSION for x86_64 with that profile."
    # The second flag keeps the compiler from optimising for size what the training has rarely run.
    build_wheel x86_64 "$STAGE" "$(binary_of x86_64)" "-Cprofile-use=$TEMP/ringkv.profdata -Cllvm-args=-pgso=false" --auditwheel check
    check_binary "$(binary_of x86_64)" x86_64
    build_debian_package
    check_debian_package
    say "Installing the wheel into a new virtual environment, and running the smoke test on its server."
    python3 -m venv "$TEMP/venv" </dev/null || die "python3 -m venv failed, see above"
    install_wheel "$TEMP/venv/bin/python" "$STAGE"
    smoke_test "$TEMP/venv/bin/ringkv"
}

release_aarch64() {
    say "Building ringkv $VERSION for aarch64."
    build_wheel aarch64 "$STAGE" "$(binary_of aarch64)" '' --auditwheel check
    check_binary "$(binary_of aarch64)" aarch64 "$ARM_EMULATOR"
    say "Running the smoke test under $ARM_EMULATOR."
    smoke_test "$(binary_of aarch64)" --emulator "$ARM_EMULATOR"
}

main() {
    local dist=$ROOT/target/dist part
    read_options --tag=TAG --only=ONLY -- "$@"
    case $ONLY in
        '') ;;
        source | x86_64 | aarch64) PARTS=("$ONLY") ;;
        *) usage_error "--only takes one of: ${PARTS[*]}" ;;
    esac
    cd "$ROOT"
    # The checks read the English output of readelf.
    export LC_ALL=C.UTF-8
    # dpkg-deb refuses directories that only their owner can read.
    umask 022
    [[ $(uname -sm) == 'Linux x86_64' ]] || die "run this script on Linux for x86-64, not on $(uname -sm)"
    VERSION=$(sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml)
    [[ -z $TAG || $TAG == "v$VERSION" ]] || die "the tag is $TAG, but Cargo.toml has version $VERSION: change that, or tag v$VERSION"
    clean_up_at_exit
    require_tools
    rm -rf "$dist"
    TEMP=$(mktemp -d)
    STAGE=$TEMP/dist
    mkdir "$STAGE"
    [[ $ONLY == source ]] || make_notices
    for part in "${PARTS[@]}"; do
        "release_$part"
    done
    (cd "$STAGE" && sha256sum ringkv* >SHA256SUMS)
    mv "$STAGE" "$dist"
    say "All checks have passed. The files are in $dist:"
    ls -1 "$dist"
}

main "$@"
