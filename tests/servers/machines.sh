#!/usr/bin/env bash
# Virtual machines like the servers of users: Debian with its own kernel, systemd, cgroup v2, AppArmor, firewalls and Docker.
# QEMU emulates the processor, so they need no KVM, but are slow: two machines boot in 2 minutes on an idle computer.
# They reach only each other and their switch. Needs root, qemu-system-x86, qemu-utils, mmdebstrap, iproute2 and ssh.
#
#   build              make the disk image from Debian's packages (the first `up` does this; uses the network)
#   up N               start N new machines (NET.1 … NET.N, named vm1 … vmN), and wait until they accept logins
#   ssh I [COMMAND…]   run a command as root on machine I
#   copy I FILE… DIR   copy files or folders to the folder DIR of machine I
#   outside COMMAND…   run a command on the switch (NET.254), as a client of the machines
#   power-off I        pull the plug of a machine
#   boot I             start a machine again with its disk (not needed after `ssh I reboot`)
#   down               remove the machines, but keep the image
#
# Settings, from the environment:
#   GROUP     name of these machines; groups with different names can run at the same time (vms)
#   NET       first three numbers of their addresses (10.85.0)
#   DIR       folder for the image, and for the disks and console logs in DIR/GROUP/I/ (virtual-machines in /var/tmp)
#   CPUS      processors of the machines that `up` or `boot` starts; a list such as "4 1" gives one number each (2)
#   MEMORY    their memory in MiB (2048)
#   ACCEL     `kvm` is much faster where it is available (tcg)
#   SUITE, MIRROR, PACKAGES   for `build`: Debian's release (trixie), its mirror (mmdebstrap's default), more packages
set -euo pipefail
GROUP=${GROUP:-vms} NET=${NET:-10.85.0} DIR=${DIR:-/var/tmp/virtual-machines}
image=$DIR/image machines=$DIR/$GROUP switch=$GROUP-switch
login=(-F none -i "$image/key" -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null
  -o LogLevel=error -o ConnectTimeout=60 -o ServerAliveInterval=10 -o ServerAliveCountMax=9)

outside() { ip netns exec "$switch" "$@"; }
on() { local i=$1; shift; outside ssh "${login[@]}" "root@$NET.$i" "$@"; }
running() { grep -qsaF "$machines/$1/disk" "/proc/$(cat "$machines/$1/pid" 2>/dev/null || echo 0)/cmdline"; }

build() {
  local root=$image/root
  ! compgen -G "$DIR/*/*/disk" >/dev/null || { echo "machines use the image: run \`down\` first" >&2; exit 1; }
  rm -rf --one-file-system "$image"; mkdir -p "$image"
  ssh-keygen -q -t ed25519 -N '' -C '' -f "$image/key"
  mmdebstrap --variant=apt --dpkgopt=force-unsafe-io \
    --include="linux-image-cloud-amd64 systemd systemd-sysv udev dbus apparmor ufw firewalld openssh-server docker.io docker-cli
      busybox-static curl procps sudo openssl nftables iproute2 ${PACKAGES:-}" "${SUITE:-trixie}" "$root" ${MIRROR:+"$MIRROR"}
  install -D -m 600 "$image/key.pub" "$root/root/.ssh/authorized_keys"
  echo '/dev/vda / ext4 defaults 0 1' >"$root/etc/fstab"
  # The name and the address of a machine come from the command line of its kernel.
  rm -f "$root/etc/hostname" "$root/etc/resolv.conf"; : >"$root/etc/resolv.conf"; : >"$root/etc/machine-id"
  echo '127.0.0.1 localhost' >"$root/etc/hosts"
  chroot "$root" systemctl --quiet enable systemd-networkd systemd-network-generator
  chroot "$root" systemctl --quiet disable firewalld
  cp "$root"/boot/vmlinuz-* "$image/kernel"; cp "$root"/boot/initrd.img-* "$image/initrd"
  mke2fs -q -t ext4 -d "$root" "$image/base" 12G
  rm -rf --one-file-system "$root"
}

boot() {
  local i=$1 dir=$machines/$1 cpus
  read -ra cpus <<<"${CPUS:-2}"
  running "$i" || outside qemu-system-x86_64 -accel "${ACCEL:-tcg}" -cpu "${CPU:-Nehalem}" -m "${MEMORY:-2048}" \
    -smp "${cpus[i - 1]:-${cpus[-1]}}" -nodefaults -display none -daemonize -pidfile "$dir/pid" \
    -chardev "file,id=console,path=$dir/console.log,append=on" -serial chardev:console -device virtio-rng-pci \
    -drive "file=$dir/disk,if=virtio,format=qcow2" \
    -netdev "tap,id=net,ifname=port$i,script=no,downscript=no" \
    -device "virtio-net-pci,netdev=net,romfile=,mac=52:54:00:00:00:$(printf %02x "$i")" \
    -kernel "$image/kernel" -initrd "$image/initrd" \
    -append "root=/dev/vda console=ttyS0 net.ifnames=0 mitigations=off systemd.hostname=vm$i \
      ip=$NET.$i::$NET.254:255.255.255.0:vm$i:eth0:off"
}

wait_for_login() {
  local end=$((SECONDS + 900))
  until on "$1" true </dev/null 2>/dev/null; do
    running "$1" && ((SECONDS < end)) || { echo "vm$1 does not respond: see $machines/$1/console.log" >&2; exit 1; }
    sleep 2
  done
}

power_off() {
  if running "$1"; then kill -KILL "$(cat "$machines/$1/pid")"; fi
  while running "$1"; do sleep 0.1; done
}

up() {
  local i
  [ -f "$image/base" ] || build
  ip netns add "$switch"
  ip -n "$switch" link set lo up
  ip -n "$switch" link add br0 up type bridge
  ip -n "$switch" addr add "$NET.254/24" dev br0
  for i in $(seq "$1"); do
    mkdir -p "$machines/$i"
    qemu-img create -q -f qcow2 -F raw -b "$image/base" "$machines/$i/disk"
    ip -n "$switch" tuntap add "port$i" mode tap
    ip -n "$switch" link set "port$i" master br0 up
    boot "$i"
  done
  for i in $(seq "$1"); do wait_for_login "$i"; done
}

down() {
  local dir
  for dir in "$machines"/*/; do power_off "$(basename "$dir")"; done
  ip netns delete "$switch" 2>/dev/null || true
  rm -rf "$machines"
}

case ${1:-} in
  build) build ;;
  up) up "${2:?number of machines}" ;;
  ssh) on "${2:?machine}" "${@:3}" ;;
  copy) outside scp -q -r "${login[@]}" "${@:3:$#-3}" "root@$NET.${2:?machine}:${!#}" ;;
  outside) outside "${@:2}" ;;
  power-off) power_off "${2:?machine}" ;;
  boot) boot "${2:?machine}"; wait_for_login "$2" ;;
  down) down ;;
  *) sed -n '2,/^set /{/^#/s/^# \{0,1\}//p}' "$0" >&2; exit 125 ;;
esac
