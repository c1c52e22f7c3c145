# shellcheck shell=bash
# The demo with two replicas, of which the leader is killed. Sourced by deploy/demo/run.
# shellcheck disable=SC2154 # parts.sh and timeline.sh set the variables

# replica_config PORT: the single server's configuration, with a shared store, a token and agents.
replica_config() {
    sed -e '/^listen:/d; /^store:/d' -e "s|transport: local|transport: {command: [$quorate, agent]}|g" "$work/quorate.yaml"
    say "listen: 127.0.0.1:$1"
    say "store: {postgres: {url: '$postgres_url', durability: single}}"
    say "api: {tokens: [{name: demo, role: approver, file: $token_file}]}"
}

is_leader() { curl --silent --max-time 5 "$1/metrics" | grep -c '^quorate_replica_leader 1' >/dev/null; }

# Alertmanager and the timeline use the standby, which forwards to the leader.
start_replicas() {
    start_postgres
    write_quorate_config
    token_file=$work/token
    (umask 077 && od -An -N16 -tx1 /dev/urandom | tr -d ' ' >"$token_file")
    replica_config "$(port_of 12)" >"$work/leader.yaml"
    replica_config "$(port_of 11)" >"$work/standby.yaml"
    launch leader "$quorate" serve --config "$work/leader.yaml"
    wait_for 30 "the first replica leads" is_leader "http://127.0.0.1:$(port_of 12)"
    launch quorate "$quorate" serve --config "$work/standby.yaml"
    wait_for 30 "the standby is ready" api /-/ready
    say "  Two quorate replicas share a PostgreSQL database. One leads, and the other stands by."
}

# Kills the leader once the rebuild has passed its point of no return.
kill_leader_when_due() {
    [ -n "${parts[leader]-}" ] && [ -n "$run" ] || return 0
    api "/api/v1/runs/$run" | jq -e '.steps[] | select(.path == "start" and .state == "done")' >/dev/null || return 0
    tell_new
    kill_now "${parts[leader]}"
    unset 'parts[leader]'
    tell "$EPOCHREALTIME" "Killed quorate's leader with SIGKILL, in the middle of the rebuild."
    wait_for 40 "the standby takes over" is_leader "$quorate_url"
    tell "$EPOCHREALTIME" "The standby has taken over. It waits 20 s for the old leader's agents, then resumes the run."
}
