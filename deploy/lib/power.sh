# shellcheck shell=bash
# Installs the fence agents and the simulators of power controllers. Sourced by install.sh.
# shellcheck disable=SC2154 # integrations.sh sets $found_tools

find_fence_agents() {
    local pair missing=()
    for pair in fence_ipmilan=fence-agents ipmitool=ipmitool ipmi_sim=openipmi; do
        command -v "${pair%%=*}" >/dev/null || missing+=("${pair#*=}")
    done
    python3 -c 'import ensurepip' 2>/dev/null || missing+=(python3-venv)
    [ "${#missing[@]}" -gt 0 ] || return 0
    need_root "${missing[*]}"
    step "apt: ${missing[*]}" "80 s"
    refresh_lists
    apt_install "${missing[@]}" || die "apt could not install: ${missing[*]}"
    done_step
}

# Holds the main lock only while it writes the result.
install_power_tools() {
    lock lock-power
    find_fence_agents
    find_python_package SUSHY_PYTHON sushy-tools 2.2.0 '1 min'
    lock lock
    printf '%s\n' "FENCE_IPMILAN=$(command -v fence_ipmilan)" "IPMI_SIM=$(command -v ipmi_sim)" \
        "${found_tools[@]}" | update_env
    exec 9>&-
    say "tools found: fence agents, ipmi_sim, sushy-tools"
}
