# The root file system that the tests' hosts boot from: Debian with systemd and sshd, built once. Sourced by install.sh
# and the scripts that make other Debian roots.
#
# Of this machine's own release, so that every program that runs here runs there too. All packages come through apt,
# with the options and from the mirror that apt is set up with here.

host_packages=systemd,systemd-sysv,dbus,openssh-server,sudo,iproute2,procps,containerd

# archive_mirror LABEL: the address this machine's own apt takes that archive of Debian from.
archive_mirror() {
    apt-get indextargets --format '$(ORIGIN)|$(LABEL)|$(COMPONENT)|$(REPO_URI)' 'Created-By: Packages' 2>/dev/null |
        sed -n "s/^Debian|$1|main|//p" | head -n 1
}
debian_mirror() { archive_mirror Debian; }

# apt_options: mmdebstrap starts from an empty apt configuration: proxies and the like are told to it.
apt_options() { apt-config dump | grep '^Acquire::' && say 'APT::Sandbox::User "root";'; }

# finish_root DIR: what mmdebstrap runs at the end. Each host gets its own identity when it is first started.
finish_root() {
    set -e
    chroot "$1" useradd --create-home --shell /bin/bash quorate
    printf 'quorate ALL=(ALL) NOPASSWD: ALL\n' >"$1/etc/sudoers.d/quorate"
    chmod 440 "$1/etc/sudoers.d/quorate"
    # One key for everybody: the tests come with it, as quorate and as root.
    chroot "$1" runuser -u quorate -- ssh-keygen -q -t ed25519 -N '' -C tests -f /home/quorate/.ssh/id_ed25519
    cp -p "$1/home/quorate/.ssh/id_ed25519.pub" "$1/home/quorate/.ssh/authorized_keys"
    chroot "$1" sh -c 'install -D -m 600 /home/quorate/.ssh/authorized_keys ~root/.ssh/authorized_keys'
    # As Debian's package etcd-server makes it.
    chroot "$1" useradd --system --shell /bin/false --home-dir /var/lib/etcd etcd
    install -d -o "$(chroot "$1" id -u etcd)" -g "$(chroot "$1" id -g etcd)" "$1/var/lib/etcd"
    rm -f "$1"/etc/ssh/ssh_host_* "$1/var/lib/dbus/machine-id" "$1/etc/apt/apt.conf.d/99mmdebstrap"
    : >"$1/etc/machine-id"
    # Only a machine that is made a node has a container runtime, by a unit of its own.
    rm -f "$1"/{lib/systemd/system,etc/systemd/system/multi-user.target.wants}/containerd.service
    # Nobody sits at the console, and nothing is to be fetched at a time of its own.
    local unit
    for unit in console-getty.service getty.target systemd-firstboot.service apt-daily.timer apt-daily-upgrade.timer; do
        ln -sf /dev/null "$1/etc/systemd/system/$unit"
    done
}

# build_root DIR RELEASE MIRROR: DIR appears only when it is complete.
build_root() {
    local work status=0
    work=$(mktemp -d "$QUORATE_CACHE/root.XXXXXX")
    apt_options >"$work/apt.conf"
    { declare -f finish_root && say 'finish_root "$1"'; } >"$work/finish"
    tries unpack_root "$work" "$2" "$3" && mv "$work/root" "$1" || status=1
    rm -rf "$work"
    return "$status"
}

# unpack_root WORK RELEASE MIRROR: one attempt. Without fsync by dpkg: what a crash leaves is never used.
unpack_root() {
    rm -rf "$1/root"
    mmdebstrap --quiet --mode=root --variant=minbase --format=directory --include="$host_packages" \
        --aptopt="$1/apt.conf" --dpkgopt=force-unsafe-io --dpkgopt='path-exclude=/usr/share/doc/*' \
        --dpkgopt='path-exclude=/usr/share/man/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
        --customize-hook="bash '$1/finish' \"\$1\"" "$2" "$1/root" "$3"
}

# find_host_root: sets host_root, and builds it where it is not there.
find_host_root() {
    local release mirror made_of
    release=$(. /etc/os-release && say "$VERSION_CODENAME")
    made_of=$({ say "$release $host_packages" && declare -f finish_root unpack_root; } | sha256sum | cut -c 1-12)
    host_root="$QUORATE_CACHE/host-$release-$made_of"
    [ ! -d "$host_root" ] || return 0
    if [ "$(id -u)" != 0 ]; then
        say "  not root: no root file system for the hosts of tests/lab/assumptions/machines.rs, which will fail"
        host_root=''
        return
    fi
    mirror=$(debian_mirror)
    if [ -z "$mirror" ]; then
        refresh_lists
        mirror=$(debian_mirror)
    fi
    [ -n "$mirror" ] || die "apt on this machine names no Debian mirror: the tests' hosts cannot be built"
    step "root file system of the tests' hosts (Debian $release with systemd, sshd and containerd, 280 MB), built once" "40–80 s"
    build_root "$host_root" "$release" "$mirror" || die "cannot build $host_root"
    done_step
}
