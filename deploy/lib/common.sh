# Shared by the installer, tests/run and the demo: where things are kept, and how to say what happens.
# Sourced, never run. Sets no shell options: the caller decides.

# Everything fetched or built beside the repository lives here; removing it costs a few minutes, nothing else.
QUORATE_CACHE="${QUORATE_CACHE:-${XDG_CACHE_HOME:-${HOME:-/var/cache}/.cache}/quorate}"
export QUORATE_CACHE

# The lines KEY=/absolute/path that install.sh writes and the test harness reads.
QUORATE_ENV="$QUORATE_CACHE/env"

if [ -t 1 ]; then bold=$'\e[1m' red=$'\e[31m' plain=$'\e[0m'; else bold='' red='' plain=''; fi

say() { printf '%s\n' "$*"; }
heading() { printf '\n%s== %s%s\n' "$bold" "$*" "$plain"; }
fail() { printf '%serror:%s %s\n' "$red" "$plain" "$*" >&2; }
die() {
    fail "$@"
    exit 1
}

# Hundredths of a second since the epoch.
clock() {
    local micros=${EPOCHREALTIME/[.,]/}
    printf '%s' "${micros::-4}"
}

# since START: "12.3 s"
since() {
    local hundredths=$(($(clock) - $1))
    printf '%d.%d s' $((hundredths / 100)) $((hundredths % 100 / 10))
}

# tries COMMAND…: three attempts, as mirrors and networks fail for moments. Output only when the last one fails.
tries() {
    local attempt log
    log=$(mktemp)
    for attempt in 1 2 3; do
        if "$@" >"$log" 2>&1; then
            rm -f "$log"
            return 0
        fi
        [ "$attempt" = 3 ] || { say "    attempt $attempt failed, trying again" && sleep "$attempt"; }
    done
    cat "$log" >&2
    rm -f "$log"
    return 1
}

# is_unbuilt DIR: waits for whoever builds it now, as tests that run at once do; the turn is the caller's until it ends.
is_unbuilt() {
    mkdir -p "$QUORATE_CACHE" && exec 8>"$1.lock" || die "cannot write to $QUORATE_CACHE"
    flock 8 && [ ! -d "$1" ]
}

# load_env: the tools' paths as exported variables, for a caller that runs them.
load_env() {
    [ -r "$QUORATE_ENV" ] || die "$QUORATE_ENV is missing: run deploy/lib/install.sh"
    set -a
    # shellcheck disable=SC1090
    . "$QUORATE_ENV"
    set +a
}

# The next two run from the root of the repository.
workspace_version() { sed -n '/^\[workspace.package\]/,/^\[/s/^version = "\(.*\)"/\1/p' Cargo.toml; }
revision() { say "${QUORATE_REVISION:-$(git describe --always --dirty 2>/dev/null || echo unknown)}"; }

# is_static FILE: whether it is an ELF program that needs no loader and no shared library.
is_static() {
    local headers
    headers=$(readelf --program-headers --dynamic "$1" 2>/dev/null) && [[ "$headers" != *@(INTERP|NEEDED)* ]]
}

host_target() { rustc -vV | sed -n 's/^host: //p'; }

# static_cargo VERB ARGUMENT…: with all libraries in it. With the target named, build scripts are built as ever. Packed,
# the relocations that each start reads take 13 KB. build_agent needs the embedded bitcode.
static_cargo() {
    QUORATE_REVISION=$(revision) \
        RUSTFLAGS='-C target-feature=+crt-static -C link-arg=-Wl,-z,pack-relative-relocs -C embed-bitcode=yes' \
        cargo "$1" --locked --release --features jemalloc --target "$(host_target)" "${@:2}"
}

build_release() { static_cargo build "$@"; }

# The agent links the crates that were compiled for the server. Most of its resident memory is its own code, so
# link-time optimisation removes what it does not use.
build_agent() { static_cargo rustc "$@" -- -C lto=fat; }
