# shellcheck shell=bash
# Selects and runs Rust tests by their `#[ignore = "tier: …"]` attribute. Sourced by tests/run.
# shellcheck disable=SC2154 # tests/run sets $scratch, $profile and $packages

# Ends a command that hangs, so that the summary still names it.
bounded() { timeout --foreground --kill-after=10 150m "$@"; }

# test_programs CARGO_ARGUMENT…: builds test targets and prints their executables.
test_programs() {
    cargo test --locked --profile "$profile" "${packages[@]}" --no-run --message-format json-render-diagnostics "$@" |
        jq -r 'select(.profile.test and .executable) | .executable'
}

# tagged PROGRAM TAG…: prints the tests that have one of the tags. A test without the attribute has `default`.
# With --bench, libtest runs no test and prints each one's ignore reason, which --list omits.
tagged() {
    "$1" --bench --color never | awk -v wanted=" ${*:2} " '
        /^running / { announced = $2 }
        /^test .* \.\.\. ignored/ {
            seen++
            name = $2
            sub(/.* \.\.\. ignored(, )?/, "")
            if ($0 == "") $0 = "tier: default"
            if ($0 !~ /^tier: (default|ci|full|all)(, (versions|kubernetes))*$/) {
                print name ": unknown tier in #[ignore = \"" $0 "\"]; see CONTRIBUTING.md" >"/dev/stderr"
                exit 1
            }
            gsub(/,/, "")
            for (i = 2; i <= NF; i++) if (index(wanted, " " $i " ")) { print name; break }
        }
        END { if (announced == "" || seen + 0 != announced + 0) exit 1 }'
}

# run_tagged PROGRAM THREADS TAG…
run_tagged() {
    local program=$1 threads=$2 listed names
    listed=$(tagged "$program" "${@:3}") || { fail "cannot list the tests of $program" && return 1; }
    [ -n "$listed" ] || return 0
    mapfile -t names <<<"$listed"
    # A pipeline would wait for any daemon that a test left behind.
    CARGO_MANIFEST_DIR=$PWD bounded "$program" --include-ignored --exact --test-threads="$threads" "${names[@]}" \
        > >(tee -a "$scratch/output")
}
