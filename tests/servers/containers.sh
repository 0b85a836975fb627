#!/usr/bin/env bash
# Like machines.sh, but the machines are containers with the programs of this computer, and boot in seconds. Each one has its
# own systemd, sshd, Docker Engine, firewall and files. `power-off` kills all processes, but loses no written data.
set -euo pipefail
GROUP=${GROUP:-containers} NET=${NET:-10.85.0} DIR=${DIR:-/var/tmp/container-machines}
machines=$DIR/$GROUP switch=$GROUP-switch key=$DIR/image/key
login=(-F none -i "$key" -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o LogLevel=error
  -o ConnectTimeout=30)

outside() { nsenter --net="/run/netns/$switch" "$@"; }
on() { local i=$1; shift; outside ssh "${login[@]}" "root@$NET.$i" "$@"; }
control_groups() { findmnt --list --noheadings --output TARGET --types cgroup,cgroup2 | grep '^/sys/fs/cgroup' | sed "s|$|/$GROUP-$1|"; }

# Runs in the new namespaces, and becomes systemd.
enter() {
  local i=$1 root=$machines/$1/root
  mkdir -p "$root"/{usr,etc,var,dev,proc,sys,run,tmp,home,root/.ssh,old}
  mount --bind "$root" "$root"
  cd "$root"
  for folder in usr etc var; do
    mkdir -p ../{upper,work}/$folder
    rm -rf ../work/$folder/*
    mount -t overlay -o "volatile,lowerdir=/$folder,upperdir=../upper/$folder,workdir=../work/$folder" overlay $folder
  done
  for folder in var/{tmp,log,lib/docker,lib/containerd} etc/{docker,systemd/system} usr/local; do
    mkdir -p "../empty/$folder" "$folder"
    mount --bind "../empty/$folder" "$folder"
  done
  mount -t tmpfs -o mode=755 tmpfs dev
  cp -a /dev/{null,zero,full,random,urandom,tty} dev
  ln -s pts/ptmx dev/ptmx
  mkdir dev/pts
  mount -t devpts -o ptmxmode=666 devpts dev/pts
  mount -t proc proc proc
  # The settings of the kernel belong to this computer, except for those of the network.
  mount --bind -o ro proc/sys proc/sys
  mount --bind /proc/sys/net proc/sys/net
  mount -t sysfs -o ro sysfs sys
  [ -e bin ] || first_boot "$i" "$root"
  local is_unified=0
  [ ! -e /sys/fs/cgroup/cgroup.controllers ] || is_unified=1
  pivot_root . old
  umount --lazy old
  exec env -i container=other /lib/systemd/systemd --unit=multi-user.target systemd.unified_cgroup_hierarchy=$is_unified
}

first_boot() {
  local i=$1 root=${2:?}
  ln -s usr/{bin,sbin,lib,lib64} .
  mkdir usr/local/{bin,lib,share}
  chmod 1777 tmp
  cp "$key.pub" root/.ssh/authorized_keys
  rm -rf "$root"/usr/lib/systemd/{system/*.wants,system-generators} "$root"/etc/{machine-id,resolv.conf} "$root"/{etc,var/lib}/swarm
  echo "vm$i" >etc/hostname
  echo "127.0.0.1 localhost vm$i" >etc/hosts
  touch etc/{machine-id,resolv.conf}
  chroot . ssh-keygen -A
  systemctl --root=. add-wants multi-user.target {ssh,docker,ufw,systemd-journald}.service
}

boot() {
  local i=$1 group
  ip netns add "$GROUP-$i"
  ip -n "$switch" link add "port$i" up master br0 type veth peer eth0 netns "$GROUP-$i" address "52:54:00:00:00:0$i"
  ip -n "$GROUP-$i" addr add "$NET.$i/24" dev eth0
  ip -n "$GROUP-$i" link set eth0 up
  ip -n "$GROUP-$i" route add default via "$NET.254"
  mkdir -p "$machines/$i"
  (
    for group in $(control_groups "$i"); do
      mkdir -p "$group"
      [[ $group != */cpuset/* ]] || cp "$group"/../cpuset.{cpus,mems} "$group"
      # Like `nice -n -15`, so that heartbeats arrive on time while other tests run.
      [ ! -e "$group/cpu.shares" ] || echo 30000 >"$group/cpu.shares"
      echo $BASHPID >"$group/cgroup.procs"
    done
    exec nsenter --net="/run/netns/$GROUP-$i" unshare --mount --uts --ipc --cgroup --pid --kill-child "$0" enter "$i"
  ) </dev/null &>"$machines/$i/console.log" &
  echo $! >"$machines/$i/pid"
}

wait_for_login() {
  local end=$((SECONDS + 180))
  until on "$1" docker version </dev/null &>/dev/null; do
    ((SECONDS < end)) && [ -d "/proc/$(cat "$machines/$1/pid")" ] || { cat "$machines/$1/console.log" >&2; exit 1; }
    sleep 0.5
  done
}

power_off() {
  local group end=$((SECONDS + 60))
  [ -e "$machines/$1/pid" ] || return 0
  ip -n "$switch" link delete "port$1"
  # Otherwise, programs live long enough to notice that systemd has ended, and record an error that no power failure causes.
  ip netns pids "$GROUP-$1" | xargs --no-run-if-empty kill -STOP 2>/dev/null || true
  kill -KILL "$(cat "$machines/$1/pid")" || true
  rm "$machines/$1/pid"
  ip netns delete "$GROUP-$1"
  for group in $(control_groups "$1"); do
    until find "$group" -depth -type d -delete 2>/dev/null || ((SECONDS > end)); do sleep 0.2; done
  done
}

up() {
  mkdir -p "$DIR/image"
  [ -e "$key" ] || ssh-keygen -q -t ed25519 -N '' -f "$key"
  ip netns add "$switch"
  ip -n "$switch" link set lo up
  ip -n "$switch" link add br0 up address 52:54:00:00:00:fe type bridge
  ip -n "$switch" addr add "$NET.254/24" dev br0
  for i in $(seq "$1"); do boot "$i"; done
  for i in $(seq "$1"); do wait_for_login "$i"; done
}

down() {
  for folder in "$machines"/*/; do power_off "$(basename "$folder")"; done
  ip netns delete "$switch" 2>/dev/null || true
  rm -rf --one-file-system "$machines"
}

case ${1:-} in
  up) up "${2:?number of machines}" ;;
  ssh) on "${2:?machine}" "${@:3}" ;;
  outside) outside "${@:2}" ;;
  power-off) power_off "${2:?machine}" ;;
  boot) boot "${2:?machine}"; wait_for_login "$2" ;;
  down) down ;;
  enter) [ $$ = 1 ] && enter "$2" ;;
  *) echo "usage: $0 up N | ssh I COMMAND… | outside COMMAND… | power-off I | boot I | down" >&2; exit 125 ;;
esac
