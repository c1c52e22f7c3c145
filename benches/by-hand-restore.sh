#!/bin/bash
# The shortest manual rebuild: snapshot m1, stop it, restore, and start it. It fences nothing and keeps no backup.
#
#   benches/by-hand-restore.sh DIR     DIR is a folder of deploy/demo/etcd-service; needs ETCDCTL and ETCDUTL
set -euo pipefail

dir=$1
service="$(dirname "${BASH_SOURCE[0]}")/../deploy/demo/etcd-service"
# shellcheck disable=SC2034 # members.env assigns all of them
declare -A client=() peer=() metrics=() data=() prefix=()
# shellcheck source=/dev/null
. "$dir/members.env"

"$ETCDCTL" --endpoints="${client[m1]}" snapshot save "$dir/by-hand.db"
"$service" "$dir" stop m1
mv "${data[m1]}" "$dir/by-hand-old"
"$ETCDUTL" snapshot restore "$dir/by-hand.db" --name=m1 --data-dir="${data[m1]}" \
    --initial-cluster="m1=${peer[m1]}" --initial-advertise-peer-urls="${peer[m1]}" \
    --initial-cluster-token=by-hand --bump-revision=1000000000 --mark-compacted
"$service" "$dir" start m1
