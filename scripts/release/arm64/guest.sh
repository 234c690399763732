#!/usr/bin/env bash
# guest.sh DIR writes the kernel and the initramfs of an arm64 machine with pages of 16 KiB into DIR. Both come from the
# packages of Debian 13, which it downloads from this machine's mirror without installing them.
set -euo pipefail
mkdir -p "$1"
out=$(realpath "$1")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

# apt gets a state of its own, because this machine may have another release and another architecture.
mkdir -p apt/lists/partial apt/none
: >apt/status
# shellcheck disable=SC2016 # apt expands the variable
mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
[[ -n $mirror ]] || { echo "apt knows no mirror of Debian: run apt-get update" >&2 && exit 1; }
echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror trixie main" >apt/sources.list
options=(-o "Dir::State=$work/apt" -o "Dir::State::status=$work/apt/status" -o "Dir::Cache=$work/apt"
  -o "Dir::Etc::sourcelist=$work/apt/sources.list" -o "Dir::Etc::sourceparts=$work/apt/none"
  -o APT::Architecture=arm64 -o APT::Architectures=arm64 -o Acquire::Languages=none -o APT::Sandbox::User=root)

apt-get "${options[@]}" -qq update
image=$(apt-cache "${options[@]}" depends linux-image-arm64-16k | awk '/Depends: linux-image/ { print $2 }')
apt-get "${options[@]}" -qq download "$image" busybox-static
for package in *.deb; do
  dpkg-deb --extract "$package" packages
done

mkdir -p root/{bin,modules,proc,sys,data,share}
cp packages/usr/bin/busybox root/bin

# add_module NAME adds a kernel module after those that it depends on, unless it is built in.
add_module() {
  local file dependency
  file=$(find packages -name "${1//[-_]/[-_]}.ko.xz")
  [[ -n $file && ! -e root/modules/$1 ]] || return 0
  xz --decompress --stdout "$file" >"root/modules/$1"
  for dependency in $(tr '\0' '\n' <"root/modules/$1" | sed -n 's/^depends=//p' | tr ,- ' _'); do
    add_module "$dependency"
  done
  echo "$1" >>root/modules/order
}
for module in virtio_pci virtio_net virtio_blk crc32c_generic ext4 9pnet_virtio 9p; do
  add_module "$module"
done

# The kernel passes $address from its command line. Each connection to port 23 gets a shell.
cat >root/init <<'END'
#!/bin/busybox sh
set -e
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
for module in $(cat /modules/order); do insmod "/modules/$module"; done
mount -t ext4 /dev/vda /data
mount -t 9p -o trans=virtio,msize=512000 share /share
cp /share/holdfast /bin
ip link set lo up
ip address add "$address/24" dev eth0
ip link set eth0 up
exec nc -ll -p 23 -e /bin/sh
END
chmod +x root/init

(cd root && find . | cpio --quiet --create --format newc) >"$out/initramfs"
cp packages/boot/vmlinuz-* "$out/kernel"
