# A real Kubernetes control plane for the tests, and kwok, which plays the kubelets. Sourced by install.sh.
#
# The control plane is taken from $KUBEBUILDER_ASSETS, PATH or the cache; where there is none, from conda-forge by
# micromamba, else it is built from its Go modules. kwok is in no distribution, so it is built. All of it is kept.

kubernetes_dir="$QUORATE_CACHE/kubernetes"

has_kubernetes() {
    local program
    for program in kube-apiserver kube-controller-manager kube-scheduler kubectl; do [ -x "$1/$program" ] || return 1; done
}

need_go() {
    command -v go >/dev/null || die "building $1 needs Go ≥ 1.26 on PATH (https://go.dev/dl)"
}

# build_go MODULE DIR FLAGS PACKAGE…: programs of one of the modules beside this file.
build_go() {
    local module="$root/deploy/lib/go/$1" dir=$2 flags=$3
    shift 3
    mkdir -p "$dir" && (cd "$module" && CGO_ENABLED=0 tries go build -trimpath -ldflags "-s -w $flags" -o "$dir/" "$@")
}

find_kubernetes() {
    local version
    kubernetes_bin=${KUBEBUILDER_ASSETS:-$(dirname "$(command -v kube-apiserver || say /)")}
    has_kubernetes "$kubernetes_bin" && return
    kubernetes_bin="$kubernetes_dir/bin"
    has_kubernetes "$kubernetes_bin" && return
    rm -rf "$kubernetes_dir"
    if command -v micromamba >/dev/null; then
        step "Kubernetes of conda-forge, unpacked into $kubernetes_dir" "1 min"
        tries micromamba create -y -q -p "$kubernetes_dir" -c conda-forge kubernetes-server kubernetes-client ||
            die "micromamba could not install kubernetes-server and kubernetes-client"
    else
        need_go Kubernetes
        step "Kubernetes, built from source once and kept in $kubernetes_dir" "5–10 min on two cores"
        version=$(sed -n 's/^require k8s.io\/kubernetes //p' "$root/deploy/lib/go/kubernetes/go.mod")
        build_go kubernetes "$kubernetes_bin" "-X k8s.io/component-base/version.gitVersion=$version" \
            k8s.io/kubernetes/cmd/{kube-apiserver,kube-controller-manager,kube-scheduler,kubectl} ||
            die "go could not build Kubernetes"
    fi
    has_kubernetes "$kubernetes_bin" || die "$kubernetes_bin lacks a part of the control plane, or kubectl"
    done_step
}

# kwok with the stages of its own module, which say how a node comes up.
find_kwok() {
    local module="$root/deploy/lib/go/kwok" key source
    key=$(sha256sum <"$module/go.sum" | cut -c1-12)
    kwok="$QUORATE_CACHE/kwok-$key/kwok"
    [ ! -x "$kwok" ] || return 0
    need_go kwok
    step "kwok, built from source once and kept in ${kwok%/*}" "1–3 min on two cores"
    build_go kwok "${kwok%/*}.new" '' sigs.k8s.io/kwok/cmd/kwok || die "go could not build kwok"
    source=$(cd "$module" && go list -m -f '{{.Dir}}' sigs.k8s.io/kwok) || die "go does not find the module of kwok"
    cp -r --no-preserve=mode "$source/kustomize/stage" "${kwok%/*}.new/stage" || die "kwok has no stages in $source"
    rm -rf "${kwok%/*}"
    mv "${kwok%/*}.new" "${kwok%/*}"
    done_step
}
