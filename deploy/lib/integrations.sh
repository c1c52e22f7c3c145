# shellcheck shell=bash
# Installs the programs that test the Helm chart, S3 backups, the web UI and other clients and servers. Sourced by install.sh.
# Each function appends KEY=PATH lines to `found_tools`.
# shellcheck disable=SC2154 # install.sh sets $root and $newer_suite

found_tools=()

# conda_package NAME=VERSION: installs a conda-forge package into the cache and sets $conda_bin.
conda_package() {
    local dir="$QUORATE_CACHE/${1/=/-}"
    conda_bin=$dir/bin
    [ ! -e "$dir/.complete" ] || return 0
    command -v micromamba >/dev/null || die "${1/=/ } is missing. Put it on PATH, or install micromamba to have it downloaded."
    step "${1/=/ } from conda-forge, unpacked into $dir" "20 s"
    rm -rf "$dir"
    tries micromamba create -y -q -p "$dir" -c conda-forge "$1" || die "micromamba could not install $1"
    touch "$dir/.complete"
    done_step
}

# find_program KEY PROGRAM NAME=VERSION: takes the program from PATH, otherwise from conda-forge.
find_program() {
    local path
    path=$(command -v "$2") || { conda_package "$3" && path=$conda_bin/$2; }
    [ -x "$path" ] || die "the package $3 does not contain $2"
    found_tools+=("$1=$path")
}

find_helm() { find_program HELM helm kubernetes-helm=4.2; }

find_chromium() {
    if ! command -v chromium >/dev/null; then
        need_root chromium
        step "apt: chromium" "1 min"
        refresh_lists
        apt_install chromium fonts-liberation || die "apt could not install chromium"
        done_step
    fi
    found_tools+=("CHROMIUM=$(command -v chromium)")
}

# The browser tests need Node.js 26, and Debian 12 has 18.
find_node() {
    local version
    version=$(node --version 2>/dev/null) || version=v0
    if ! command -v npm >/dev/null || dpkg --compare-versions "${version#v}" lt 26; then
        conda_package nodejs=26
        PATH=$conda_bin:$PATH
    fi
    found_tools+=("NODE=$(command -v node)")
}

find_browser_modules() {
    local dir
    find_node
    dir="$QUORATE_CACHE/browser-$(sha256sum <"$root/tests/browser/package-lock.json" | cut -c1-12)"
    found_tools+=("BROWSER_MODULES=$dir/node_modules")
    [ ! -d "$dir" ] || return 0
    step "the npm packages of tests/browser, kept in $dir" "20 s"
    mkdir -p "$dir.new"
    cp "$root"/tests/browser/package{,-lock}.json "$dir.new"
    (cd "$dir.new" && tries npm ci --include=dev --ignore-scripts --no-audit --no-fund) ||
        die "npm could not install the packages in tests/browser/package-lock.json"
    mv "$dir.new" "$dir"
    done_step
}

# With these CRDs, the API server validates the chart's monitoring objects.
find_monitoring_crds() {
    local module=github.com/prometheus-operator/prometheus-operator@v0.92.1 dir source
    dir="$QUORATE_CACHE/monitoring-crds-${module#*@}"
    found_tools+=("MONITORING_CRDS=$dir")
    [ ! -d "$dir" ] || return 0
    need_go "the Prometheus Operator's CRDs"
    step "the Prometheus Operator's CRDs, kept in $dir" "10 s"
    mkdir -p "$dir.new"
    tries go -C "$dir.new" mod download "$module" || die "go could not download $module"
    source=$(go -C "$dir.new" mod download -json "$module" | jq -r .Dir)/example/prometheus-operator-crd
    cp --no-preserve=mode "$source"/*_{alertmanagerconfigs,prometheusrules,servicemonitors}.yaml "$dir.new" ||
        die "$source lacks a CRD"
    mv "$dir.new" "$dir"
    done_step
}

# find_python_package KEY PACKAGE VERSION DURATION: a Python that has the package.
find_python_package() {
    local dir="$QUORATE_CACHE/$2-$3"
    found_tools+=("$1=$dir/bin/python")
    [ ! -x "$dir/bin/python" ] || return 0
    step "$2 $3, kept in $dir" "$4"
    rm -rf "$dir.new"
    tries python3 -m venv "$dir.new" || die "cannot create $dir.new"
    tries "$dir.new/bin/python" -m pip install --quiet "$2==$3" || die "pip could not install $2"
    mv "$dir.new" "$dir"
    done_step
}

find_integrations() {
    find_monitoring_crds
    find_helm
    find_program WEED weed seaweedfs=4.18
    find_program OAUTH2_PROXY oauth2-proxy oauth2-proxy=7.15
    find_python_package SLACK_PYTHON slack-sdk 3.53.0 '10 s'
    find_browser_modules
    find_chromium
}

find_clients() {
    local dir=$QUORATE_CACHE/victoria-metrics-$newer_suite
    install_listed < <(missing_packages patroni=patroni && { /usr/bin/python3 -c 'import etcd' 2>/dev/null || say python3-etcd; })
    find_program MINIO minio minio-server=2025.01.20.14.49.07
    if [ ! -d "$dir" ]; then
        step "VictoriaMetrics of Debian $newer_suite, unpacked into $dir" "20 s"
        unpack_newer "$dir" victoria-metrics
        done_step
    fi
    found_tools+=("PATRONI=$(command -v patroni)" "VICTORIA_METRICS=$dir/usr/bin/victoria-metrics" "VMALERT=$dir/usr/bin/vmalert")
}
