# shellcheck shell=bash
# The CPU cost of routine probes, beside Prometheus scraping the same real members. Sourced by benches/run.
# shellcheck disable=SC2154 # benches/run and the demo's scripts set the variables

# The default of `watch.every`, and the scrape interval.
probing_every=10
# The warm-up outlasts the preflight checks and the first full probes. Full probes then come once a minute, so the
# measurement covers whole minutes.
probing_warm_up=70
probing_seconds=120

https_of() { printf 'https://%s' "${1#http://}"; }

# Members as kubeadm sets them up: RSA keys, mutual TLS on the client and peer ports, and a plain metrics listener.
start_tls_etcd() {
    local name flag
    (
        cd "$work" &&
            openssl req -x509 -newkey rsa:2048 -nodes -days 365 -subj /CN=ca -keyout ca.key -out ca.crt &&
            openssl req -new -newkey rsa:2048 -nodes -subj /CN=etcd -keyout tls.key -out tls.csr &&
            openssl x509 -req -in tls.csr -CA ca.crt -CAkey ca.key -set_serial 1 -days 365 -out tls.crt \
                -extfile <(printf '%s\n' subjectAltName=IP:127.0.0.1 extendedKeyUsage=serverAuth,clientAuth)
    ) >"$work/logs/openssl" 2>&1 || die "openssl could not create the certificates"
    {
        say "etcd=$ETCD token=bench members=(m1 m2 m3)"
        for flag in -- --peer-; do
            say "args+=(${flag}client-cert-auth ${flag}trusted-ca-file=$work/ca.crt)"
            say "args+=(${flag}cert-file=$work/tls.crt ${flag}key-file=$work/tls.key)"
        done
        for name in m1 m2 m3; do
            say "client[$name]=$(https_of "$(client_of "$name")") peer[$name]=$(https_of "$(peer_of "$name")")"
            say "metrics[$name]=http://$(metrics_of "$name") data[$name]=$work/etcd/$name/data"
        done
    } >"$work/etcd/members.env"
    for name in m1 m2 m3; do service start "$name" || die "$name did not start"; done
    wait_for 30 "etcd is healthy" curl --silent --fail --max-time 2 "http://$(metrics_of m1)/health"
    restart_as_existing
    wait_for 30 "etcd is healthy again" curl --silent --fail --max-time 2 "http://$(metrics_of m1)/health"
}

# write_probing_configs CLUSTERS SCHEME: that many inventory entries and scrape groups, all for the same three members.
write_probing_configs() {
    local number members tls='' run="$root/deploy/demo/etcd-service, $work/etcd"
    members=$(member_entries | sed -E 's#(client|peer): http:#\1: '"$2:#g")
    [ "$2" = http ] || tls="tls: {ca_file: $work/ca.crt, cert_file: $work/tls.crt, key_file: $work/tls.key}"
    mkdir -p "$work/clusters.d" "$work/backups"
    cat >"$work/quorate.yaml" <<YAML
listen: ${quorate_url#http://}
rules: builtin
store: {embedded: {path: $work/journal}}
watch: {every: ${probing_every}s}
clusters: [clusters.d]
YAML
    cat >"$work/prometheus.yml" <<YAML
global: {scrape_interval: ${probing_every}s}
scrape_configs:
  - job_name: etcd
    static_configs:
YAML
    for ((number = 1; number <= $1; number++)); do
        cat >>"$work/prometheus.yml" <<YAML
      - {targets: ["$(metrics_of m1)", "$(metrics_of m2)", "$(metrics_of m3)"], labels: {cluster: c$number}}
YAML
        cat >"$work/clusters.d/c$number.yaml" <<YAML
name: c$number
match: '{cluster="c$number"}'
etcd:
  layout: hosts
  members:
$members
  $tls
  service:
    command:
      start: [$run, start, "\${member}"]
      stop: [$run, stop, "\${member}"]
      status: [$run, status, "\${member}"]
      mask: [$run, mask, "\${member}"]
      unmask: [$run, unmask, "\${member}"]
  data_dir: $work/etcd/\${member}/data
  args: command
  tools: {etcdutl: $ETCDUTL, etcd: $ETCD}
  backups: {dir: $work/backups, min_free: 2x}
hosts: {h1: {transport: local}, h2: {transport: local}, h3: {transport: local}}
YAML
    done
}

# all_healthy CLUSTERS
all_healthy() { [ "$(api /metrics | grep -c '^quorate_cluster_verdict{.*"healthy".* 1\.0$')" = "$1" ]; }

# prometheus_value QUERY
prometheus_value() {
    curl --silent --fail --get --data-urlencode "query=$1" "$prometheus_url/api/v1/query" | jq -er '.data.result[0].value[1]'
}

# answered_rounds: the probe rounds so far in which the client ports answered, and those in which the peer ports did.
answered_rounds() {
    api /metrics | awk '/^quorate_probe_duration_seconds_count\{.*"known"/ {
        if (/target="etcd"/) all += $NF
        if (/target="etcd_peer"/) full += $NF
    } END { printf "%d %d\n", all / 3, full / 3 }'
}

# cpu_us PID: the CPU time of a process, and that of its finished children.
cpu_us() {
    sed 's/.*) //' "/proc/$1/stat" |
        awk -v hz="$(getconf CLK_TCK)" '{ printf "%.0f %.0f\n", ($12 + $13) * 1e6 / hz, ($14 + $15) * 1e6 / hz }'
}

bench_probing() {
    probe_beside_prometheus http
    probe_beside_prometheus https
}

# probe_beside_prometheus SCHEME
probe_beside_prometheus() {
    local count=$((100 / scale)) before after rounds scrapes own commands theirs
    heading "routine probes of $count clusters on real etcd over $1, beside Prometheus"
    command -v openssl >/dev/null || "$root/deploy/lib/install.sh" --tests || die "the installation failed"
    make_folder
    if [ "$1" = http ]; then start_etcd; else start_tls_etcd; fi
    write_probing_configs "$count" "$1"
    launch quorate "$quorate" serve --config "$work/quorate.yaml" --log warn
    wait_for 120 "all clusters are healthy" all_healthy "$count"
    launch_prometheus
    sleep "$probing_warm_up"
    # Rounds, full rounds, and the CPU time of quorate, of its commands and of Prometheus.
    read -ra before <<<"$(answered_rounds) $(cpu_us "${parts[quorate]}") $(cpu_us "${parts[prometheus]}")"
    sleep "$probing_seconds"
    read -ra after <<<"$(answered_rounds) $(cpu_us "${parts[quorate]}") $(cpu_us "${parts[prometheus]}")"
    scrapes=$(prometheus_value "sum(sum_over_time(up[${probing_seconds}s]))") || die "Prometheus has no scrapes"
    [ "$(prometheus_value "min(min_over_time(up[${probing_seconds}s]))")" = 1 ] || die "a scrape failed"
    rounds=$((after[0] - before[0]))
    ((rounds > 0)) || die "no cluster was probed"
    all_healthy "$count" || die "not all clusters are healthy"
    own=$(((after[2] - before[2]) / rounds)) commands=$(((after[3] - before[3]) / rounds))
    theirs=$(((after[4] - before[4]) * 3 / scrapes))
    figure "server CPU per probe round of three real members, $1" "$(times "$own" 1000)" ms
    figure "the same relative to Prometheus scraping them" "$(awk -v a="$own" -v b="$theirs" 'BEGIN { printf "%.3f", a / b }')" × at-most 0.3
    figure "CPU of the members' status commands per round" "$(times "$commands" 1000)" ms
    figure "resident memory while probing $count clusters" "$(rss_mb)" MB
    say "    $rounds rounds, $((after[1] - before[1])) of them full; Prometheus $(times "$theirs" 1000) ms for three of $scrapes scrapes"
    say "    $(find "/proc/${parts[quorate]}/fd" -mindepth 1 | wc -l) open files"
    # Failed preflight checks are repeated, and their cost would count as probing.
    api /metrics | grep '^quorate_capability_ok{.* 0\.0$' | grep -v '"alerts"' | sed -n '1s/^/    a preflight check failed: /p'
    stop_all
}
