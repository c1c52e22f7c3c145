# shellcheck shell=bash
# The benchmarks of replicas on PostgreSQL. Sourced by benches/run.
# shellcheck disable=SC2154 # benches/run and the demo's scripts set the variables

with_postgres() {
    "$root/deploy/lib/install.sh" --postgres || die "the installation failed"
    [ -n "${postgres_dir-}" ] || start_postgres
}

bench_failover() {
    local count=$((3000 / scale))
    heading "failover with $count clusters"
    with_postgres
    ask_fleet failover "$quorate" "$postgres_url" "$count"
    figure "intake resumes after kill -9, $count clusters" "$(measured killed_s)" s at-most 20
    figure "intake resumes after a clean stop" "$(measured stopped_s)" s at-most 3
    figure "resident memory of the leader" "$(measured leader_mb)" MB
    figure "resident memory of a standby" "$(measured standby_mb)" MB
}

bench_shards() {
    local count=$((240 / scale)) shards costs=()
    heading "$count healthy clusters in one shard and in four"
    with_postgres
    for shards in 1 4; do
        ask_fleet shards "$quorate" "$postgres_url" "$count" "$shards"
        costs+=("$(measured round_us)")
        figure "CPU per probe round, shards: $shards" "${costs[-1]}" µs
        say "    $(measured rounds_per_s) rounds/s"
    done
    figure "four shards relative to one" "$(times "${costs[1]}" "${costs[0]}")" × at-most 1.2
}

# start_replica SCHEMA: a leader whose one cluster matches the load generator's alerts.
start_replica() {
    make_folder
    (umask 077 && od -An -N16 -tx1 /dev/urandom | tr -d ' ' >"$work/token")
    cat >"$work/quorate.yaml" <<YAML
listen: ${quorate_url#http://}
rules: builtin
store: {postgres: {url: '$postgres_url', schema: $1, durability: single}}
api: {tokens: [{name: bench, role: viewer, file: token}]}
clusters: [{name: bench, match: '{cluster="bench"}', prometheus: {url: $prometheus_url}}]
YAML
    launch quorate "$quorate" serve --config "$work/quorate.yaml" --log warn
    wait_for 30 "quorate leads" is_leader "$quorate_url"
}

bench_postgres() {
    local round own bare rates=() ratios=()
    heading "intake on PostgreSQL"
    with_postgres
    for round in 1 2 3; do
        start_replica "intake_$round"
        read -r own _ < <("$intake" rate "${quorate_url#http://}" 16 64 5) || die "the load generator failed"
        [ "$(api /metrics | sed -n 's/^quorate_alerts_deduplicated_total //p')" = 0 ] || die "not every alert was written"
        stop_all
        make_folder
        launch floor "$floor" "${quorate_url#http://}" "$postgres_url"
        wait_for 30 "the bare writer is ready" api /-/ready
        read -r bare _ < <("$intake" rate "${quorate_url#http://}" 16 64 5) || die "the load generator failed"
        stop_all
        rates+=("$own") ratios+=("$(times "$own" "$bare")")
        say "    round $round: $own alerts/s, the bare writer $bare"
    done
    figure "durable alerts on PostgreSQL, 64 per body, 16 connections" "$(median "${rates[@]}")" alerts/s
    figure "the same relative to a bare SQL writer" "$(median "${ratios[@]}")" × at-least 0.6
}
