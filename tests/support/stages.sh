# shellcheck shell=bash
# One function for each stage of tests/run, which sources this file.
# shellcheck disable=SC2154 # tests/run sets the lower-case variables

install_linters() { deploy/lib/install.sh --lints && load_env; }

stage_fmt() { cargo fmt --all -- --check; }

stage_scripts() {
    local file shell=() python=() status=0
    install_linters || return 1
    while IFS= read -r file; do
        case "$file $(head -n 1 "$file" | tr -d '\0')" in
            *.sh\ * | *' #!/'*sh) shell+=("$file") ;;
            *.py\ * | *' #!/'*python*) python+=("$file") ;;
        esac
    done < <(find .ci benches dashboards deploy docs rules src tests -type f \
        \( -perm -u+x -o -name '*.sh' -o -name '*.py' \) | grep -vxFf tests/support/unlinted-scripts)
    shellcheck --external-sources "${shell[@]}" || status=1
    "$ACTIONLINT" .github/workflows/*.yaml || status=1
    for file in "${python[@]}"; do
        "$GRAFANA_PYTHON" -m ruff check --no-cache --quiet "$file" || status=1
        [[ "$file" == tests/* ]] || "$GRAFANA_PYTHON" -m mypy --strict --cache-dir "$scratch/mypy" "$file" || status=1
    done
    return "$status"
}

stage_javascript() { deploy/lib/install.sh --javascript && tests/support/lint-javascript; }

stage_deny() {
    install_linters || return 1
    "$CARGO_DENY" --locked check bans licenses sources || return 1
    # A second TLS provider makes the first connection panic, so check every platform and dependency kind.
    if cargo tree --locked --edges all --target all --invert aws-lc-rs 2>/dev/null; then
        fail "aws-lc-rs is in the dependency tree, but ring must be the only TLS provider"
        return 1
    fi
}

# In no tier: it downloads the RustSec database, so its result can change without a commit.
stage_advisories() { install_linters && "$CARGO_DENY" --locked check advisories; }

stage_clippy() { cargo clippy --locked --lib --bins --benches --test '*' -- -D warnings; }

stage_doc() { RUSTDOCFLAGS=-Dwarnings cargo doc --locked --no-deps && cargo test --locked --doc; }

# Whether a test program runs its long tests in virtual time, so that they do not mind waiting for a core.
is_simulation() { [[ "${1##*/}" == engine-* || "${1##*/}" == quorate_sim-* ]]; }

stage_unit() {
    local programs program tags status=0
    # The store's tests in this tier start PostgreSQL.
    [[ " ${tiers[*]} " != *" ci "* ]] || deploy/lib/install.sh --hosts || return 1
    programs=$(test_programs --tests) || return 1
    mapfile -t programs <<<"$programs"
    for program in "${programs[@]}"; do
        tags=("${tiers[@]}")
        if is_simulation "$program"; then tags=("${short_tiers[@]}"); fi
        run_tagged "$program" $((2 * $(nproc))) "${tags[@]}" || status=1
    done
    return "$status"
}

# The long simulations and crash points.
stage_simulations() {
    local programs program status=0
    [ "${#long_tiers[@]}" -gt 0 ] || { fail "the simulations are in the long tiers: run tests/run full simulations" && return 1; }
    programs=$(test_programs --tests) || return 1
    mapfile -t programs <<<"$programs"
    for program in "${programs[@]}"; do
        is_simulation "$program" || continue
        run_tagged "$program" "$(nproc)" "${long_tiers[@]}" || status=1
    done
    return "$status"
}

install_lab() {
    [ "$(id -u)" = 0 ] || { fail "these tests create network namespaces; run them as root" && return 1; }
    deploy/lib/install.sh --hosts && deploy/lib/install.sh --control-plane && deploy/lib/install.sh --integrations && load_env
}

# run_lab TAG…
run_lab() {
    local program
    program=$(test_programs --test lab) && run_tagged "$program" "$lab_threads" "$@"
}

stage_lab() {
    local fixture status=0
    [ "$tier" = default ] || install_lab || return 1
    [[ " ${tiers[*]} " != *" full "* ]] || { deploy/lib/install.sh --power && load_env; } || return 1
    # Build k3s and the earlier releases first: during the tests they would starve them of CPU.
    if [ "$tier" = all ]; then
        deploy/lib/install.sh --clients || return 1
        tests/versions/k3s >/dev/null || return 1
        for fixture in tests/fixtures/releases/*.tar.gz; do
            tests/versions/release "$(basename "$fixture" .tar.gz)" >/dev/null || return 1
        done
    fi
    mkdir -p "$scratch/rows"
    QUORATE_LAB_TABLE=$scratch/rows run_lab "${tiers[@]}" || status=1
    # Each test reports its failure scenario, quorate's decision and the data lost.
    cat "$scratch/rows"/*
    return "$status"
}

stage_alerts() {
    local routed hosts=deploy/examples/plain-hosts
    "$PROMTOOL" check rules rules/alerts/*.yaml && "$PROMTOOL" test rules rules/alerts/tests/*.yaml || return 1
    "$PROMTOOL" check config --syntax-only deploy/examples/prometheus.yml || return 1
    amtool check-config deploy/examples/alertmanager.yml || return 1
    for routed in etcdInsufficientMembers:quorate,oncall KubeNodeNotReady:quorate,oncall NoLeader:quorate,oncall \
        KubeNodeHeartbeatLost:quorate KubeNodeProblem:quorate,oncall QuorateHeartbeat:quorate QuorateNotice:oncall \
        etcdCertificateRenewalDue:quorate,oncall; do
        amtool config routes test --config.file deploy/examples/alertmanager.yml \
            --verify.receivers="${routed#*:}" "alertname=${routed%:*}" || return 1
    done
    "$PROMTOOL" check config "$hosts/prometheus.yml" && amtool check-config "$hosts/alertmanager.yml" || return 1
    for routed in NodeSystemdServiceFailed:quorate,oncall NodeFilesystemSpaceFillingUp:quorate,oncall \
        QuorateHeartbeat:quorate QuorateNotice:oncall; do
        amtool config routes test --config.file "$hosts/alertmanager.yml" \
            --verify.receivers="${routed#*:}" "alertname=${routed%:*}" || return 1
    done
}

# Prints the path of the program that the tests use. A plain `cargo build` would recompile it with other features.
tested_program() {
    cargo build --locked --quiet --profile "$profile" --test demo || return 1
    say "$(cargo metadata --locked --no-deps --format-version 1 | jq -r .target_directory)/${profile/dev/debug}/quorate"
}

stage_rules() {
    local program hosts folders=(rules/responses rules/playbooks rules/scenarios deploy/examples/{own-alerts,canonical-kubernetes})
    program=$(tested_program) && "$program" check "${folders[@]}" && "$program" test "${folders[@]}" || return 1
    # The configuration names files that the user supplies.
    hosts=$(mktemp -d "${scratch:?}/plain-hosts.XXXXXX") && cp -r deploy/examples/plain-hosts/. "$hosts" || return 1
    (umask 077 && cd "$hosts" && echo unused | tee id_ed25519 >known_hosts && echo http://127.0.0.1/ >chat.url) || return 1
    "$program" check "$hosts/quorate.yaml" "$hosts/scenarios" --alerts "$hosts/alerts.yaml" &&
        "$program" test "$hosts/quorate.yaml" "$hosts/scenarios"
}

stage_docs() {
    local program
    program=$(tested_program) && docs/generate --check --program "$program" && deploy/helm/generate --check
}

# The demo runs the dashboards' queries against a Prometheus that has seen a repair.
stage_dashboards() {
    dashboards/make --check && "$GRAFANA_PYTHON" dashboards/schema dashboards/*.json && dashboards/check-first-row
}

stage_demo() {
    local program
    program=$(tested_program) && QUORATE_PROGRAM=$program bounded deploy/demo/run --ci
}

stage_demo_ui() {
    local program
    deploy/lib/install.sh --integrations && load_env || return 1
    program=$(tested_program) && QUORATE_PROGRAM=$program bounded "$NODE" tests/browser/demo.mjs
}

# Runs the default lab tests and those tagged `versions` on the other minor versions of etcd.
stage_versions() {
    local module built status=0
    install_lab || return 1
    for module in tests/versions/etcd-*; do
        built=$(tests/versions/build "${module##*-}") || { status=1 && continue; }
        "$built/etcd" --version
        ETCD="$built/etcd" ETCDCTL="$built/etcdctl" ETCDUTL="$built/etcdutl" run_lab default versions || status=1
    done
    return "$status"
}

# Runs the lab tests tagged `kubernetes` on the newest Kubernetes.
stage_kubernetes() {
    local built
    install_lab && built=$(tests/versions/kubernetes) || return 1
    "$built/kube-apiserver" --version
    KUBERNETES=$built run_lab kubernetes
}

# Makes a release once for all stages, unless QUORATE_RELEASE names the folder of an existing one.
need_release() {
    [ -z "${QUORATE_RELEASE-}" ] || return 0
    rm -rf "$QUORATE_CACHE/release" && bounded deploy/release --out "$QUORATE_CACHE/release" || return 1
    QUORATE_RELEASE=$QUORATE_CACHE/release
}

stage_image() {
    deploy/lib/install.sh --hosts && deploy/lib/install.sh --release && need_release && bounded tests/release "$QUORATE_RELEASE"
}

# try_installed PROGRAM: it must repair etcd without rule files, and take over an open run from the previous release.
try_installed() {
    local lab names=(rebuild::builtin::rebuilds_without_rule_files operations::upgrades::documented_upgrade_keeps_open_run)
    lab=$(test_programs --test lab) || return 1
    # libtest ignores a name that matches no test.
    [ "$("$lab" --list --exact "${names[@]}" | grep -c ': test$')" = "${#names[@]}" ] ||
        { fail "the lab lacks one of these tests: ${names[*]}" && return 1; }
    QUORATE_LAB_SERVER=$1 CARGO_MANIFEST_DIR=$PWD bounded "$lab" --include-ignored --exact "${names[@]}" \
        > >(tee -a "$scratch/output")
}

# install_from_git DIR: installs the last commit from an empty target directory, and prints the time and the size.
install_from_git() {
    local started
    # Download the crates first, so that the time does not depend on the network.
    cargo fetch --locked --target "$(host_target)" || return 1
    started=$(clock)
    cargo install --locked --git "file://$PWD" quorate --root "$1" --target-dir "$scratch/install-target" || return 1
    say "cargo install took $(since "$started") on $(nproc) cores. The program has $(stat --format %s "$1/bin/quorate") bytes."
    rm -rf "$scratch/install-target"
}

# Tries the programs from the release's Debian package and from a git URL. Both stay in the cache until the next run.
stage_install() {
    local root=$QUORATE_CACHE/installed
    tests/versions/release f664d35a >/dev/null && rm -rf "$root" && mkdir "$root" || return 1
    need_release && dpkg-deb --extract "$QUORATE_RELEASE"/quorate_*.deb "$root/package" || return 1
    try_installed "$root/package/usr/bin/quorate" || return 1
    install_from_git "$root/cargo" && try_installed "$root/cargo/bin/quorate"
}
