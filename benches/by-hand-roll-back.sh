#!/bin/bash
# A manual roll-back: stop every member, restore a snapshot on all of them at once, and start them.
#
#   benches/by-hand-roll-back.sh DIR SNAPSHOT     DIR is a folder of deploy/demo/etcd-service; needs ETCDUTL
set -euo pipefail

dir=$1 snapshot=$2
service="$(dirname "${BASH_SOURCE[0]}")/../deploy/demo/etcd-service"
# shellcheck disable=SC2034 # members.env assigns all of them
declare -A client=() peer=() metrics=() data=() prefix=()
# shellcheck source=/dev/null
. "$dir/members.env"

members=
for name in "${!peer[@]}"; do members+=${members:+,}$name=${peer[$name]}; done

# on_each COMMAND…: runs the command for all members in parallel, with the member's name as its last argument.
on_each() {
    local name pid pids=()
    for name in "${!peer[@]}"; do
        "$@" "$name" &
        pids+=($!)
    done
    for pid in "${pids[@]}"; do wait "$pid"; done
}

restore() {
    mv "${data[$1]}" "$dir/by-hand-old-$1"
    "$ETCDUTL" snapshot restore "$snapshot" --name="$1" --data-dir="${data[$1]}" --initial-cluster="$members" \
        --initial-advertise-peer-urls="${peer[$1]}" --initial-cluster-token=by-hand --bump-revision=1000000000 --mark-compacted
}

on_each "$service" "$dir" stop
on_each restore
on_each "$service" "$dir" start
