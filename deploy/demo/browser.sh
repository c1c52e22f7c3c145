# shellcheck shell=bash
# The demo's links to the web UI, and its wait for an approval there. Sourced by deploy/demo/run.
# shellcheck disable=SC2154 # parts.sh and timeline.sh set the variables

# show_login PATH: the token is valid only for this demo's server, which listens on loopback.
show_login() {
    say "  Web UI        $quorate_url$1"
    say "  Log in with   $(cat "${token_file:-$work/journal/local.token}")"
}

awaits_approval() { [ -n "$run" ] && [ "$(api "/api/v1/runs/$run" | jq -r .state)" = awaiting_approval ]; }

wait_for_approval() {
    heading "Approve the rebuild in your browser"
    show_login "/ui/runs/$run"
    say "  Waiting for your approval. Press Ctrl-C to stop the demo."
    while awaits_approval; do sleep 0.5; done
    say ""
    if api "/api/v1/runs/$run" | jq -e .denied >/dev/null; then
        say "  You denied the rebuild, so the cluster was not repaired. Run the demo again to approve it."
        exit 0
    fi
}
