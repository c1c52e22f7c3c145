# shellcheck shell=bash
# Builds deploy/Containerfile with buildah. Sourced by the release's scripts and their tests, after host-root.sh. Needs root.
#
# No image registry is used. The two bases are made from Debian's packages and this machine's Rust. They contain less than
# the official ones, so whatever builds on these also builds on those.
# shellcheck disable=SC2154 # the caller sets $work to a temporary folder
# shellcheck disable=SC2015 # in `A && B || die`, either failure is meant to be fatal

base_release=$(sed -n 's/^ARG BASE=.*:\([a-z]*\)-slim$/\1/p' deploy/Containerfile)
base_path=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin

# Runs buildah on a store in $work. Chroot and plain folders also work inside a container.
buildah() {
    BUILDAH_ISOLATION=chroot command buildah --root "$work/store" --runroot "$work/run" --storage-driver vfs "$@"
}

# debian_root RELEASE DIR SOURCE OPTION…: creates a root file system. SOURCE is a mirror or a sources.list.
debian_root() {
    apt_options >"$work/apt.conf"
    mmdebstrap --quiet --mode=root --format=directory --aptopt="$work/apt.conf" --dpkgopt=force-unsafe-io "${@:4}" \
        "$1" "$2" "$3" || die "cannot create a root file system of Debian $1"
}

# apt_sources MIRROR SECURITY_MIRROR
apt_sources() { printf '%s\n' "deb $1 $base_release main" "deb $2 $base_release-security main"; }

write_build_sources() {
    local mirror security
    [ -n "$(debian_mirror)" ] || tries apt-get -q update
    mirror=$(debian_mirror) security=$(archive_mirror Debian-Security)
    [ -n "$mirror" ] && [ -n "$security" ] ||
        die "the image needs Debian's main and security archives. Add both to this machine's apt sources."
    apt_sources "$mirror" "$security" >"$work/sources.list"
}

# base_root DIR OPTION…: the image is published, so it must not keep this machine's name, resolver, proxy or mirror.
base_root() {
    # Without the hook, apt installs usrmerge and all of Perl.
    debian_root "$base_release" "$1" "$work/sources.list" --variant=minbase "${@:2}" \
        --hook-dir=/usr/share/mmdebstrap/hooks/merged-usr \
        --dpkgopt='path-exclude=/usr/share/'{doc,info,locale,man}'/*' --dpkgopt='path-include=/usr/share/doc/*/copyright'
    rm -f "$1"/etc/apt/sources.list.d/* &&
        truncate --size 0 "$1"/etc/{hostname,resolv.conf,apt/apt.conf.d/99mmdebstrap} &&
        apt_sources http://deb.debian.org/debian{,-security} >"$1/etc/apt/sources.list" ||
        die "cannot write to $1"
}

# commit_base NAME DIR OPTION…: turns the folder into an image, with these options of `buildah config`.
commit_base() {
    local container
    container=$(buildah from scratch) && buildah add --quiet "$container" "$2" / && buildah config "${@:3}" "$container" &&
        buildah commit --quiet --rm "$container" "localhost/$1" >/dev/null || die "cannot create the base image $1"
    rm -rf "$2"
}

# The build mounts the toolchain at /mnt/rust and the crates at /mnt/crates.
make_rust_base() {
    local root=$work/root
    cargo vendor --locked --quiet "$work/crates" >/dev/null || die "cargo could not fetch the crates"
    base_root "$root" --include=gcc,libc6-dev,make
    mkdir -p "$root/usr/local/cargo"
    printf '%s\n' '[source.crates-io]' 'replace-with = "here"' '[source.here]' 'directory = "/mnt/crates"' \
        >"$root/usr/local/cargo/config.toml"
    commit_base rust "$root" --env "PATH=/mnt/rust/bin:$base_path" --env CARGO_HOME=/usr/local/cargo
}

# run_build NAME OPTION…
run_build() {
    buildah build --pull-never --file deploy/Containerfile --tag "$1" --build-arg BASE=localhost/debian "${@:2}" \
        --volume "$work/sources.list:/etc/apt/sources.list:ro" \
        --volume "$work/apt.conf:/etc/apt/apt.conf.d/99mmdebstrap:ro" . || die "buildah could not build $1"
}

make_debian_base() {
    write_build_sources
    base_root "$work/root"
    commit_base debian "$work/root" --env "PATH=$base_path"
}

# compile_image NAME [AGENT_DIR]: compiles the program in the Containerfile, which can also leave quorate-agent in a folder.
compile_image() {
    local options=(--build-arg BUILD_BASE=localhost/rust --build-arg "REVISION=$(revision)"
        --volume "$(rustc --print sysroot):/mnt/rust:ro" --volume "$work/crates:/mnt/crates:ro")
    [ -z "${2-}" ] || options+=(--build-arg AGENT_DIR=/mnt/agent --volume "$2:/mnt/agent")
    make_rust_base
    run_build "$1" "${options[@]}"
}

# assemble_image NAME PROGRAM [PACKAGES]: the program replaces the Containerfile's build stage.
assemble_image() {
    install -D "$2" "$work/prebuilt/usr/bin/quorate" || die "cannot copy $2"
    run_build "$1" --build-context "build=$work/prebuilt" --build-arg "PACKAGES=${3-}"
}

# copy_program IMAGE FILE
copy_program() {
    local container
    container=$(buildah from --pull-never "$1") && install "$(buildah mount "$container")/usr/bin/quorate" "$2" &&
        buildah rm "$container" >/dev/null || die "cannot copy the program out of the image"
}

# save_image IMAGE FILE: an archive for `podman load` and `docker load`. Debian 12's buildah cannot load it if it is gzipped.
save_image() {
    buildah push --quiet "$1" "docker-archive:$work/image.tar:$1" && mv "$work/image.tar" "$2" || die "cannot save the image to $2"
}
