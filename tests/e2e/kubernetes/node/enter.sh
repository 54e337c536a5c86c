#!/bin/bash
# enter.sh DIRECTORY ADDRESS COMMAND...
# Sets up the new namespaces so that nothing but DIRECTORY is changed on the host.
set -euo pipefail
directory=$1
address=$2
shift 2
[ $$ = 1 ] || { echo "this must be the first process of new namespaces" >&2; exit 2; }

replace_file() {
    local file
    file=$(mktemp -p /run)
    echo "$2" >"$file"
    chmod 644 "$file"
    mount --bind "$file" "$1"
}

mount --bind "$directory" "$directory"
for path in /var/lib /var/log /tmp/hostpath_pv; do
    mkdir -p "$directory/root$path"
    mount --bind "$directory/root$path" "$path"
done
mount -t tmpfs tmpfs /run
mount -o remount,bind,ro /
mount --bind /dev/null /dev/kmsg

# New mounts show this network namespace, and the node's own cgroups as the roots.
mount -t sysfs -o ro sysfs /sys
mount -t tmpfs tmpfs /sys/fs/cgroup
while IFS=: read -r _ controllers _; do
    if [ -n "$controllers" ]; then
        mount --mkdir -t cgroup -o "$controllers" cgroup "/sys/fs/cgroup/${controllers#name=}"
    fi
done </proc/self/cgroup

# Only the network's settings belong to a namespace. The kubelet insists on these others.
mount --bind /proc/sys /proc/sys
mount --bind /proc/sys/net /proc/sys/net
mount -o remount,bind,ro /proc/sys
replace_file /proc/sys/vm/overcommit_memory 1
replace_file /proc/sys/vm/panic_on_oom 0
replace_file /proc/sys/kernel/panic 10
replace_file /proc/sys/kernel/panic_on_oops 1
replace_file /proc/sys/kernel/keys/root_maxkeys 1000000
replace_file /proc/sys/kernel/keys/root_maxbytes 25000000

# The kubelet needs a default route. This bridge has no port.
hostname localhost
ip link set lo up
ip link add node up type bridge
ip address add "$address/24" dev node
ip route add default dev node
replace_file /etc/resolv.conf "nameserver $address"

mount --make-rshared /
export TMPDIR=/var/lib
exec catatonit -- "$@"
