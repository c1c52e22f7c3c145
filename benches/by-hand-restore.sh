#!/bin/bash
# The shortest manual rebuild: snapshot m1, stop it, restore, and start it. It fences nothing and keeps no backup.
#
#   benches/by-hand-restore.sh DIR     DIR is a folder of deploy/demo/etcd-service; needs ETCDCTL and ETCDUTL
#
# If QUORATE_FIGURES names a file, each step's start and duration are appended to it, in milliseconds.
set -euo pipefail

dir=$1
service="$(dirname "${BASH_SOURCE[0]}")/../deploy/demo/etcd-service"
# shellcheck disable=SC2034 # members.env assigns all of them
declare -A client=() peer=() metrics=() data=() prefix=()
# shellcheck source=/dev/null
. "$dir/members.env"

now_ms() { printf '%s' "$((${EPOCHREALTIME/[.,]/} / 1000))"; }
origin=$(now_ms)

# step NAME COMMAND…
step() {
    local began
    began=$(now_ms)
    "${@:2}"
    printf 'by_hand_step %s %s %s\n' "$((began - origin))" "$(($(now_ms) - began))" "$1" >>"${QUORATE_FIGURES:-/dev/null}"
}

step snapshot "$ETCDCTL" --endpoints="${client[m1]}" snapshot save "$dir/by-hand.db"
step stop "$service" "$dir" stop m1
mv "${data[m1]}" "$dir/by-hand-old"
step restore "$ETCDUTL" snapshot restore "$dir/by-hand.db" --name=m1 --data-dir="${data[m1]}" \
    --initial-cluster="m1=${peer[m1]}" --initial-advertise-peer-urls="${peer[m1]}" \
    --initial-cluster-token=by-hand --bump-revision=1000000000 --mark-compacted
step start "$service" "$dir" start m1
