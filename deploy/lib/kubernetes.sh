# A real Kubernetes control plane for the tests, and kwok, which plays the kubelets. Sourced by install.sh
# and tests/versions/kubernetes.
#
# The control plane is taken from $KUBEBUILDER_ASSETS, PATH or the cache; where there is none, from conda-forge by
# micromamba, else it is built from its Go modules. kwok is in no distribution, so it is built. All of it is kept.

kubernetes_dir="$QUORATE_CACHE/kubernetes"

has_kubernetes() {
    local program
    for program in kube-apiserver kube-controller-manager kube-scheduler kubectl kubelet kubeadm; do [ -x "$1/$program" ] || return 1; done
}

need_go() {
    command -v go >/dev/null || die "building $1 needs Go ≥ 1.27 on PATH (https://go.dev/dl)"
}

# build_go MODULE DIR FLAGS PACKAGE…: programs of one of the modules beside this file.
build_go() {
    local module="$root/deploy/lib/go/$1" dir=$2 flags=$3
    shift 3
    mkdir -p "$dir" && (cd "$module" && CGO_ENABLED=0 tries go build -trimpath -gcflags=all=-dwarf=false -ldflags "-s -w $flags" -o "$dir/" "$@")
}

module_version() { sed -n 's/^require k8s.io\/kubernetes //p' "$root/deploy/lib/go/kubernetes/go.mod"; }

# build_kubernetes DIR
build_kubernetes() {
    build_go kubernetes "$1" "-X k8s.io/component-base/version.gitVersion=$(module_version)" \
        k8s.io/kubernetes/cmd/{kube-apiserver,kube-controller-manager,kube-scheduler,kubectl,kubelet,kubeadm} ||
        die "go could not build Kubernetes"
}

find_kubernetes() {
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
        build_kubernetes "$kubernetes_bin"
    fi
    has_kubernetes "$kubernetes_bin" || die "$kubernetes_bin lacks a part of the control plane, kubectl, kubelet or kubeadm"
    done_step
}

# kwok with the stages of its own module, which say how a node comes up. And kube-state-metrics beside it: of one module,
# what both need is compiled once.
find_kwok() {
    local module="$root/deploy/lib/go/kwok" key source
    key=$(sha256sum <"$module/go.sum" | cut -c1-12)
    kwok="$QUORATE_CACHE/kwok-$key/kwok"
    [ ! -x "$kwok" ] || return 0
    need_go kwok
    step "kwok and kube-state-metrics, built from source once and kept in ${kwok%/*}" "2–4 min on two cores"
    build_go kwok "${kwok%/*}.new" '' sigs.k8s.io/kwok/cmd/kwok k8s.io/kube-state-metrics/v2 ||
        die "go could not build kwok and kube-state-metrics"
    source=$(cd "$module" && go list -m -f '{{.Dir}}' sigs.k8s.io/kwok) || die "go does not find the module of kwok"
    cp -r --no-preserve=mode "$source/kustomize/stage" "${kwok%/*}.new/stage" || die "kwok has no stages in $source"
    rm -rf "${kwok%/*}"
    mv "${kwok%/*}.new" "${kwok%/*}"
    done_step
}

# What other healers' objects look like, as their makers define them: MODULE@VERSION:FILE.
definitions=(
    sigs.k8s.io/cluster-api@v1.14.2:core/config/crd/bases/cluster.x-k8s.io_machines.yaml
    sigs.k8s.io/cluster-api@v1.14.2:core/config/crd/bases/cluster.x-k8s.io_machinehealthchecks.yaml
    github.com/argoproj/argo-cd/v3@v3.5.7:manifests/crds/application-crd.yaml
    github.com/fluxcd/kustomize-controller@v1.9.6:config/crd/bases/kustomize.toolkit.fluxcd.io_kustomizations.yaml
)

find_definitions() {
    local one source
    crds="$QUORATE_CACHE/crds-$(sha256sum <<<"${definitions[*]}" | cut -c1-12)"
    [ ! -d "$crds" ] || return 0
    need_go "the definitions of other healers"
    step "custom resource definitions of Cluster API, Argo CD and Flux, kept in $crds" "20 s"
    mkdir -p "$crds.new"
    for one in "${definitions[@]}"; do
        (cd "$crds.new" && tries go mod download "${one%:*}") &&
            source=$(cd "$crds.new" && go mod download -json "${one%:*}" | jq -r .Dir) &&
            cp --no-preserve=mode "$source/${one#*:}" "$crds.new" || die "cannot fetch $one"
    done
    mv "$crds.new" "$crds"
    done_step
}
