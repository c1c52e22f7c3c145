#!/bin/bash
# The rebuild of kubeadm's static pods as a practised person would script it: what quorate's own time is held against.
#
#   benches/by-hand-static-pods.sh CONFIG     an ssh configuration that knows root@h1, root@h2 and root@h3
#
# m1 on h1 runs, m2 and m3 have lost their data. It ends as the playbook does: each runs by the manifest that it had.
set -euo pipefail

config=$1
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT

# shellcheck disable=SC2016
there='set -eu; in=/etc/kubernetes/manifests/etcd.yaml out=/etc/kubernetes/etcd.yaml pki=/etc/kubernetes/pki/etcd
    again() { for _ in $(seq 240); do "$@" && return; sleep 0.5; done; false; }
    flag() { cat $in $out 2>/dev/null | sed -n "s/.* --$1=//p" | head -n 1; }
    ctl() { etcdctl --cacert=$pki/ca.crt --cert=$pki/peer.crt --key=$pki/peer.key --endpoints="$(flag advertise-client-urls)" "$@"; }
    healthy() { again ctl --dial-timeout=1s --command-timeout=1s endpoint health; }
    ended() { again sh -c "! pgrep -x etcd"; }'
on() {
    ssh -F "$config" -o ControlMaster=auto -o ControlPersist=10 -o "ControlPath=$folder/%h" "root@h$1" -- "$there; $2" \
        2>"$folder/said" || { cat "$folder/said" >&2 && false; }
}

peers=("")
for n in 1 2 3; do peers+=("$(on "$n" 'flag initial-advertise-peer-urls')"); done
on 1 'ctl snapshot save /var/backups/by-hand.db'
# shellcheck disable=SC2016
for n in 2 3 1; do on "$n" 'mv $in $out; ended; mkdir -p /var/lib/etcd/member; mv /var/lib/etcd/member /var/lib/etcd/by-hand'; done
list="m1=${peers[1]}"
on 1 "etcdutl snapshot restore /var/backups/by-hand.db --name=m1 --data-dir=/var/lib/etcd/new --initial-cluster=$list \
        --initial-advertise-peer-urls=${peers[1]} --initial-cluster-token=by-hand --bump-revision=1000000000 --mark-compacted
    mv /var/lib/etcd/new/member /var/lib/etcd; mv \$out \$in; healthy"
for n in 2 3; do
    list+=",m$n=${peers[n]}"
    id=$(on 1 "again ctl member add m$n --learner --peer-urls=${peers[n]}" | awk '/^Member/ { print $2 }')
    on "$n" "sed -e /--initial-cluster-state/d -e 's#\(.* \)--initial-cluster=.*#\1--initial-cluster=$list\n\1--initial-cluster-state=existing#' \
        \$out >\$out.joins; mv \$out.joins \$in; again ctl --command-timeout=1s endpoint status
        mv \$out \$in; again sh -c '! pgrep -ax etcd | grep existing'; again ctl --command-timeout=1s endpoint status"
    on 1 "again ctl member promote $id"
    on "$n" healthy
done
