# shellcheck shell=bash
# A temporary PostgreSQL server for the demo and the benchmarks. It listens only on a socket in a private folder.

# postgres_tool NAME ARGUMENT…: PostgreSQL refuses to run as root.
postgres_tool() {
    local programs=(/usr/lib/postgresql/*/bin/"$1") user=()
    [ "$(id -u)" != 0 ] || user=(setpriv --reuid=65534 --regid=65534 --clear-groups)
    (cd "$postgres_dir" && "${user[@]}" "${programs[-1]}" "${@:2}") >>"$postgres_dir/log" 2>&1
}

# Sets postgres_url. /var/tmp is on a disk, so commits have their real cost.
start_postgres() {
    postgres_dir=$(mktemp -d /var/tmp/quorate-postgres.XXXXXX) || die "cannot make a folder for PostgreSQL"
    [ "$(id -u)" != 0 ] || chown 65534:65534 "$postgres_dir"
    if ! { postgres_tool initdb -D data -U quorate -E UTF8 --no-locale --no-sync --auth=trust &&
        postgres_tool pg_ctl -D data -o "-h '' -p 5432 -k $postgres_dir" start; }; then
        die "PostgreSQL did not start: $(tail -n 5 "$postgres_dir/log")"
    fi
    # shellcheck disable=SC2034 # used by the caller
    postgres_url="postgres://quorate@${postgres_dir//\//%2F}/postgres"
}

stop_postgres() {
    [ -n "${postgres_dir-}" ] || return 0
    postgres_tool pg_ctl -D data -m immediate stop
    rm -rf "$postgres_dir"
    postgres_dir=''
}
