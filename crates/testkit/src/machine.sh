# Process 1 of a test machine (machine.rs). Arguments: its disk, the shared directory, the name of its cgroup.
set -eu
read -r pid rest </proc/self/stat
mount --bind "$1" "$1"
cd "$1"
mkdir -p proc sys dev run tmp root mnt/shared var/lib var/log etc/alternatives
ln -sfn ../run var/run
for path in usr bin sbin lib lib64 etc/alternatives; do
  if [ -L /$path ]; then
    [ -L $path ] || cp -P /$path $path
  elif [ -d /$path ]; then
    mount --mkdir --bind -o ro /$path $path
  fi
done
mount --bind "$2" mnt/shared
mount -t proc proc proc
mount -t sysfs -o ro sysfs sys
mount -t tmpfs -o mode=755 tmpfs run
mount -t tmpfs -o mode=755 tmpfs dev
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty /dev/fd /dev/std* dev
cat /proc/sys/kernel/random/uuid >run/boot_id
mount --bind run/boot_id proc/sys/kernel/random/boot_id

# The machine sees only its own subtree of each cgroup hierarchy.
cgroups=sys/fs/cgroup
if [ -e /$cgroups/cgroup.controllers ]; then
  sed 's/[^ ]*/+&/g' /$cgroups/cgroup.controllers >/$cgroups/cgroup.subtree_control
  mkdir -p "/$cgroups/$3"
  mount --bind "/$cgroups/$3" $cgroups
else
  mount -t tmpfs -o mode=755 tmpfs $cgroups
  for hierarchy in /$cgroups/*; do
    if [ -L "$hierarchy" ]; then cp -P "$hierarchy" $cgroups; continue; fi
    mkdir -p "$hierarchy/$3" ".$hierarchy"
    for file in cpuset.cpus cpuset.mems; do
      [ ! -e "$hierarchy/$file" ] || cat "$hierarchy/$file" >"$hierarchy/$3/$file"
    done
    mount --bind "$hierarchy/$3" ".$hierarchy"
  done
fi

cat etc/hostname >proc/sys/kernel/hostname
PATH=$PATH:/usr/sbin:/sbin pivot_root . tmp
cd /
umount -l /tmp
mount --make-rshared /
echo "$pid"
# The shell reaps orphans while it waits.
cat >/dev/null
exit
