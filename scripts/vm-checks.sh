#!/bin/bash
# The guest's half of scripts/vm-test: runs the functions that its arguments name. It reconfigures the host, so it refuses to run outside the VM.
set -eEuo pipefail
[ "$0" = /opt/vm-checks.sh ] || { echo "vm-checks.sh: run scripts/vm-test instead" >&2; exit 2; }
image=oxikube.io/busybox:1
unit=/etc/systemd/system/oxikube.service
[ $UID != 0 ] || export KUBECONFIG=/etc/kubernetes/admin.conf

report() {
    [ $BASH_SUBSHELL = 0 ] || return 0
    echo "FAILED in ${FUNCNAME[*]:1}, lines ${BASH_LINENO[*]}: $BASH_COMMAND"
    sudo journalctl --no-pager -n 30 -o cat -t oxikube -t oxikube-containerd
    k get pods -A --request-timeout=10s || true
}
trap report ERR

k() { /opt/current kubectl "$@"; }
not() { ! "$@"; }
property() { systemctl show --value -p "$1" oxikube.service; }
daemon_pid() { cat /run/oxikube/oxikube.pid; }
container_id() { k get pod "$1" -o 'jsonpath={.status.containerStatuses[0].containerID}'; }
# By rename, as a package manager does.
use_binary() { cp "/opt/$1" /usr/local/bin/.oxikube && mv /usr/local/bin/{.,}oxikube; }

# prints REGEX COMMAND...
prints() {
    local output
    output=$("${@:2}" 2>&1) && grep -qE -- "$1" <<<"$output" && return
    echo "expected /$1/ from ${*:2}, got: $output"
    return 1
}

eventually() {
    local deadline=$((SECONDS + 240))
    while [ $SECONDS -lt $deadline ]; do
        if "$@" &>/dev/null; then return; fi
        sleep 3
    done
    "$@"
}

# run_pod NAME [IMAGE]
run_pod() {
    k delete pod "$1" --ignore-not-found
    eventually k run "$1" --image="${2:-$image}" --command -- sh -c 'trap exit TERM; sleep 1d & wait'
    k wait --for=condition=Ready "pod/$1" --timeout=240s
}

reset() {
    /opt/current down --delete-data >/dev/null
    systemctl stop containerd
    use_binary current
    sync
}

cluster() {
    cmp -s /opt/current /usr/local/bin/oxikube || reset
    systemctl is-active --quiet oxikube || oxikube up --service --wait 300
}

# As an ordinary user, who pastes the commands that `up` prints.
first_start() {
    [ ! -e /etc/ssl/certs/ca-certificates.crt ]
    sudo oxikube up --wait 300 | tee ~/up.txt
    prints '^vm +Ready' bash -ec "$(sed -n '/To use it/,/get nodes/s/^  //p' ~/up.txt)"
    prints '^600 user$' stat -c '%a %U' ~/.kube/oxikube.conf
    [ ! -r /etc/kubernetes/admin.conf ]
    sudo oxikube up | tee ~/up.txt
    not grep -E ': oxikube ' ~/up.txt
}

background_process() {
    loginctl terminate-user user 2>/dev/null || true
    for name in oxikube containerd; do
        prints '^0::/system.slice/oxikube-[0-9]+.scope$' cat "/proc/$(cat /run/oxikube/$name.pid)/cgroup"
        prints '^-999$' cat "/proc/$(cat /run/oxikube/$name.pid)/oom_score_adj"
    done
    prints INFO journalctl -t oxikube
    [ ! -s /var/lib/oxikube/oxikube.log ]
    prints 'journalctl -t oxikube' oxikube status
}

manual_start() { oxikube up --wait 300; }

started_at_boot() {
    eventually systemctl is-active oxikube
    prints '^0$' property NRestarts
    eventually oxikube status
}

service_unit() {
    prints '^notify$' property Type
    run_pod steady
    prints '^1000$' k exec steady -- cat /proc/1/oom_score_adj
    local container
    container=$(container_id steady)
    systemctl restart oxikube
    prints ok k get --raw /readyz
    prints '^Ready' property StatusText
    systemctl stop oxikube
    prints '^success$' property Result
    oxikube up
    [ "$(property MainPID)" = "$(daemon_pid)" ]
    prints INFO journalctl -u oxikube "_PID=$(daemon_pid)"
    [ "$(container_id steady)" = "$container" ]
}

watchdog() {
    local pid ping
    eventually systemctl is-active oxikube
    pid=$(daemon_pid) ping=$(property WatchdogTimestampMonotonic)
    eventually not prints "^$ping$" property WatchdogTimestampMonotonic
    kill -STOP "$pid"
    eventually prints '^1$' property NRestarts
    eventually systemctl is-active oxikube
    prints 'Watchdog timeout' journalctl -b -u oxikube
    k exec steady -- true
}

# `up` reports a unit that fails before the daemon can record a reason.
failed_start() {
    systemctl stop oxikube
    mkdir -p $unit.d
    printf '[Service]\nExecStartPre=/bin/false\n' >$unit.d/broken.conf
    prints 'oxikube.service failed' not oxikube up
    rm -r $unit.d
}

# A unit that the admin wrote is used, and never overwritten.
admin_unit() {
    systemctl stop oxikube
    cp $unit /tmp/unit
    printf '[Service]\nExecStart=/usr/local/bin/oxikube up --foreground\nKillMode=process\n' >$unit
    systemctl daemon-reload
    oxikube up
    [ "$(property MainPID)" = "$(daemon_pid)" ]
    not grep -q 'Written by' $unit
    systemctl stop oxikube
    mv /tmp/unit $unit
}

mirror() {
    echo '{version: 0.1, storage: {inmemory: {}}, http: {addr: "127.0.0.1:5000"}}' >/tmp/registry.yaml
    systemctl is-active --quiet mirror || systemd-run --collect --unit mirror -E OTEL_TRACES_EXPORTER=none docker-registry serve /tmp/registry.yaml
    eventually curl -fsS http://127.0.0.1:5000/v2/
    ctr -a /run/oxikube/containerd.sock -n k8s.io images push --plain-http 127.0.0.1:5000/team/app:1 $image >/dev/null
    echo 'mirrors: {registry.invalid: {endpoint: ["http://127.0.0.1:5000"]}}' >/etc/kubernetes/registries.yaml
    oxikube up
    run_pod mirrored registry.invalid/team/app:1
    prints 'team/app/manifests/1\?ns=registry.invalid' journalctl -u mirror
    k delete pod mirrored
    systemctl stop mirror
    rm /etc/kubernetes/registries.yaml
}

# The Deployment's pod records its shutdown. The static pod ignores SIGTERM.
before_reboot() {
    rm -rf /srv/db
    k apply -f - <<EOF
apiVersion: apps/v1
kind: Deployment
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      volumes: [{name: data, hostPath: {path: /srv/db, type: DirectoryOrCreate}}]
      containers:
      - name: db
        image: $image
        command: [sh, -c, 'trap "echo term >>/data/events; exit" TERM; echo start >>/data/events; sleep 1d & wait']
        lifecycle: {preStop: {exec: {command: [sh, -c, 'sleep 6; echo preStop >>/data/events']}}}
        volumeMounts: [{name: data, mountPath: /data}]
EOF
    k run static --image=$image --dry-run=client -o yaml --command -- sleep 2d >/etc/kubernetes/manifests/static.yaml
    eventually grep start /srv/db/events
    eventually k exec static-vm -- true
    prints 'kubelet.*shutdown.*delay' systemd-inhibit --list
}

after_reboot() {
    eventually prints '^start preStop term start$' xargs -a /srv/db/events
    eventually k exec static-vm -- true
    k get pods
    rm /etc/kubernetes/manifests/static.yaml
    k delete deployment db --cascade=foreground
}

before_power_cut() {
    cluster
    k create configmap acknowledged
}

after_power_cut() {
    k get configmap acknowledged
    run_pod after-cut
}

backup() {
    k create secret generic saved --from-literal=key=value
    cp "$KUBECONFIG" /tmp/old.conf
    oxikube backup save /root/cluster.backup
    oxikube backup verify /root/cluster.backup
    k create secret generic later
    # Over the running service, then onto an empty host.
    prints force not oxikube backup restore /root/cluster.backup
    oxikube backup restore --force /root/cluster.backup
    prints NotFound not k get secret later
    oxikube down --delete-data
    oxikube backup restore /root/cluster.backup
    eventually systemctl is-active oxikube
    prints dmFsdWU= k --kubeconfig /tmp/old.conf get secret saved -o yaml
    run_pod restored
    k delete secret saved
    rm /root/cluster.backup
}

# runs RELEASE CONTAINER: the unit runs that binary, and the pod was not restarted.
runs() {
    eventually systemctl is-active oxikube
    cmp "/opt/$1" "/proc/$(property MainPID)/exe"
    eventually kubectl exec steady -- true
    [ "$(container_id steady)" = "$2" ]
}

upgrade() {
    local container watchdog
    use_binary previous
    oxikube up --service --wait 300
    watchdog=$(property WatchdogUSec)
    run_pod steady
    container=$(container_id steady)
    use_binary current
    oxikube up
    runs current "$container"
    prints '^notify$' property Type
    sudo -u user kubectl version --client
    k create configmap upgraded
    oxikube rollback
    runs previous "$container"
    prints "^$watchdog$" property WatchdogUSec
    k get configmap upgraded
    oxikube rollback
    runs current "$container"
    # The one that 0.3.0 wrote during the rollback is not in the ledger, so `down` would keep it.
    rm /var/lib/oxikube/backups/pre-upgrade_*
    uninstall
}

uninstall() {
    run_pod last
    oxikube down --delete-data
    local path
    for path in $unit /etc/systemd/system/*.wants/oxikube* /etc/systemd/logind.conf.d/* /usr/local/bin/kubectl /var/lib/{oxikube,kubelet} /run/oxikube \
        /etc/kubernetes/* /var/log/{pods,containers}/* /sys/fs/cgroup/kubepods*; do
        not ls -AR "$path" 2>/dev/null
    done
    not pgrep -a 'oxikube|containerd|pause'
    not grep -E 'oxikube|kubelet' /proc/mounts
    not grep -i kube <<<"$(nft list tables)"
    [ "$(ip -o link | wc -l)" = 2 ]
    not grep . <<<"$(systemctl list-units --no-legend 'oxikube*' 'kubepods*')"
}

# Debian starts the system's containerd when apt installs it as a dependency.
without_oxikube() {
    /opt/current down --delete-data >/dev/null
    rm -f /usr/local/bin/oxikube
    systemctl start containerd
}

package_first_pod() {
    sudo apt-get install -y /opt/oxikube-1.deb
    not systemctl is-enabled oxikube
    sudo oxikube up --wait 300 | tee ~/up.txt
    eval "$(sed -n '/To use it/,/get nodes/s/^  //p' ~/up.txt)"
    run_pod steady
    prints '^/usr/lib/systemd/' property FragmentPath
    systemctl is-enabled oxikube
}

package_upgrade() {
    local container
    container=$(container_id steady)
    https_proxy=http://127.0.0.1:3142 apt-get install -y /opt/oxikube-2.deb | tee /tmp/upgrade.txt
    runs current "$container"
    grep "Saved a pre-upgrade backup" /tmp/upgrade.txt
    not grep :3142 /etc/kubernetes/config.yaml
}

# A binary from elsewhere overrides the packaged unit, and its node survives the removal of the package.
package_other_binary() {
    local container
    container=$(container_id steady)
    systemctl stop oxikube
    /opt/current up
    prints path=/opt/current property ExecStart
    dpkg --remove oxikube
    runs current "$container"
    [ -e /etc/systemd/system/multi-user.target.wants/oxikube.service ]
    /opt/current down
}

package_removal() {
    dpkg --install /opt/oxikube-2.deb
    systemctl enable --now oxikube
    k create configmap kept
    run_pod steady
    apt-get purge -y oxikube
    not pgrep -a 'oxikube|containerd-shim|pause'
    not compgen -G '/etc/systemd/system/*.wants/oxikube*'
    [ ! -e /usr/bin/oxikube ]
    use_binary current
    hash -r
    oxikube up
    k get configmap kept
    systemctl stop containerd
    uninstall
}

# The standard socket is linked only without Docker and containerd.service, and `down` leaves theirs alone.
standard_paths() {
    local socket=/run/containerd/containerd.sock dockerd
    dockerd=$(command -v dockerd)
    systemctl stop docker.socket docker
    reset
    rm -f $socket
    mv "$dockerd"{,.hidden}
    cluster
    run_pod paths
    test -f /etc/cni/net.d/10-oxikube.conflist -a -x /opt/cni/bin/oxikube -a $socket -ef /run/oxikube/containerd.sock
    mv "$dockerd"{.hidden,}
    eventually not test -e $socket
    systemctl start containerd
    systemctl start docker
    k exec paths -- true
    oxikube down --delete-data
    ctr version
    docker info >/dev/null
    systemctl stop docker.socket docker containerd
    not test -e /etc/cni/net.d/10-oxikube.conflist -o -e /opt/cni/bin/oxikube
}

system_containerd() {
    cat >/etc/containerd/config.toml <<EOF
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "oxikube.io/pause:1"
containerd.runtimes.runc = { runtime_type = "io.containerd.runc.v2", options = { SystemdCgroup = true } }
EOF
    systemctl restart containerd
}

# With the systemd cgroup driver, the kubelet creates, limits and stops slices.
slices() {
    oxikube up --wait 300 --container-runtime-endpoint unix:///run/containerd/containerd.sock
    run_pod sliced
    prints 'kubepods-besteffort-pod.* active' systemctl list-units --type=slice
    prints '^[0-9]+$' systemctl show --value -p MemoryMax kubepods.slice
    oxikube down --delete-data
    not systemctl is-active kubepods.slice
}

external_runtime() {
    slices
    # Again, as on a host without D-Bus.
    DBUS_SYSTEM_BUS_ADDRESS=unix:path=/nonexistent slices
}

numa_node() {
    prints '^0-1$' cat /sys/devices/system/node/online
    cat >/root/numa.yaml <<EOF
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cpuManagerPolicy: static
reservedSystemCPUs: "0"
topologyManagerPolicy: single-numa-node
memoryManagerPolicy: Static
evictionHard: {memory.available: 100Mi}
reservedMemory: [{numaNode: 0, limits: {memory: 100Mi}}]
memoryThrottlingFactor: 0.5
memoryReservationPolicy: TieredReservation
memorySwap: {swapBehavior: LimitedSwap}
EOF
    swapon /dev/vdb
    mkdir -p /mnt/outer/inner
    mount -t tmpfs tmpfs /mnt/outer/inner
    oxikube up --wait 300 --kubernetes-version 1.37 --kubelet-arg config=/root/numa.yaml \
        --container-runtime-endpoint unix:///run/containerd/containerd.sock
}

# sized_pod NAME RESOURCES
sized_pod() {
    cat >/root/pod.yaml <<EOF
apiVersion: v1
kind: Pod
metadata: {name: $1}
spec:
  terminationGracePeriodSeconds: 0
  volumes: [{name: v, hostPath: {path: /mnt/outer}}]
  containers:
  - name: a
    image: $image
    command: [sleep, 1d]
    resources: $2
    volumeMounts: [{name: v, mountPath: /v, readOnly: true, recursiveReadOnly: IfPossible}]
EOF
    eventually k create -f /root/pod.yaml
}

cgroup_v2_features() {
    local node=/api/v1/nodes/vm/proxy mode=Enabled
    sized_pod burstable '{requests: {memory: 64Mi}, limits: {memory: 128Mi}}'
    k wait --for=condition=Ready pod/burstable --timeout=240s
    # A reload resets the values that systemd does not know about.
    systemctl daemon-reload
    prints "^$((96 << 20))$" k exec burstable -- cat /sys/fs/cgroup/memory.high
    for group in '' '*burstable.slice' '*burstable.slice/*.slice' '*burstable.slice/*.slice/*.scope'; do
        prints "^$((64 << 20))$" sh -c "cat /sys/fs/cgroup/kubepods.slice/$group/memory.low"
    done
    k get --raw $node/stats/summary | jq -e '[.node, .pods[0], .pods[0].containers[0]] | all(.cpu.psi and .memory.psi and .io.psi and .swap)'
    prints '^container_pressure_cpu_waiting_seconds_total.container="a"' k get --raw $node/metrics/cadvisor
    prints '^container_swap_limit_bytes[^ ]* [1-9]' k get --raw $node/metrics/resource
    # containerd 1 has no recursive read-only mounts.
    if k exec burstable -- touch /v/inner/file; then mode=Disabled; fi
    prints "^$mode$" k get pod burstable -o 'jsonpath={.status.containerStatuses[0].volumeMounts[0].recursiveReadOnly}'
}

# Without the topology manager, the memory would come from node 0, whose only CPU is reserved.
numa_alignment() {
    sized_pod wide "{limits: {cpu: 100m, memory: $(awk '/^MemTotal/ {print int($2 * 0.6)}' /proc/meminfo)Ki}}"
    eventually prints '^TopologyAffinityError$' k get pod wide -o 'jsonpath={.status.reason}'
    sized_pod aligned '{limits: {cpu: 1, memory: 64Mi}}'
    k wait --for=condition=Ready pod/aligned --timeout=240s
    prints '^Cpus_allowed_list:\s1$' k exec aligned -- cat /proc/1/status
    prints '^Mems_allowed_list:\s1$' k exec aligned -- cat /proc/1/status
    prints "^$((64 << 20))$" k exec aligned -- cat /sys/fs/cgroup/memory.min
}

kubeadm_cluster() {
    sysctl -qw net.ipv4.ip_forward=1
    oxikube kubeadm init --ignore-preflight-errors=NumCPU --skip-phases=addon
    systemctl is-active kubelet kubepods-burstable.slice
    oxikube kubeadm reset --force
    not systemctl is-active kubelet kubepods.slice
}

# A developer's machine: Docker, ufw, and a web server on another host, which systemd-resolved knows as far.test.
firewalls_on() {
    systemctl start docker
    modprobe br_netfilter
    ufw allow 22/tcp
    ufw --force enable
    prints 'P FORWARD DROP' iptables -S FORWARD
    ip netns add far
    ip link add far type veth peer name eth0 netns far
    ip address add 192.0.2.1/24 dev far
    ip link set far up
    ip -n far address add 192.0.2.2/24 dev eth0
    ip -n far link set eth0 up
    systemd-run --collect --unit far ip netns exec far busybox httpd -f -h /usr/lib
    echo '192.0.2.2 far.test' >>/etc/hosts
}

firewalls_off() {
    sed -i /far.test/d /etc/hosts
    systemctl stop far docker.socket docker
    ip netns delete far
    ip link delete docker0
    ufw disable
}

logout_user() { loginctl terminate-user user 2>/dev/null || true; }

host_state() {
    sudo nft --stateless list ruleset 2>/dev/null
    ip -o link | cut -d: -f2
    ip route
    ls /etc /opt /usr/local/bin /var/log
}

# This and the next two run as an ordinary user.
pod_encryption() {
    local -x KUBECONFIG=/root/encrypted.conf
    local node address key
    printf 'wait: 600\npod-encryption: true\n' >/root/encrypted.yaml
    oxikube cluster create wg --nodes 2 --config /root/encrypted.yaml
    on_worker() { oxikube cluster exec wg worker -- "$@"; }
    routing() { k get node wg-worker -o 'jsonpath={.metadata.annotations.oxikube\.io/pod-routing}'; }
    fetch() { k exec control-plane -- timeout 10 wget -qO- "http://$1/etc/hostname"; }
    on_worker nft 'table netdev wire { counter clear {}; counter encrypted {}; chain in { type filter hook ingress device eth0 priority 0;
        tcp dport 80 counter name clear; udp dport 4789 counter name clear; udp dport 51879 counter name encrypted; }; }'
    for node in control-plane worker; do
        eventually k run $node --image=$image --overrides="{\"spec\": {\"nodeName\": \"wg-$node\"}}" --command -- httpd -f -h /
    done
    k expose pod worker --port 80
    k wait --for=condition=Ready pods --all --timeout=240s
    address=$(k get pod worker -o 'jsonpath={.status.podIP}')
    eventually prints '^worker$' fetch worker
    oxikube cluster exec wg control-plane -- curl -fsS -m 60 -o /dev/null "http://$address/bin/busybox"
    key=$(routing | jq -er .publicKey)
    on_worker ip link delete oxi.wg
    eventually prints '^worker$' fetch "$address"
    [ "$(routing | jq -er .publicKey)" != "$key" ]
    prints 'packets 0 ' on_worker nft list counter netdev wire clear
    prints 'packets [1-9]' on_worker nft list counter netdev wire encrypted
    oxikube cluster delete wg
}

disposable_create() {
    host_state >~/before
    echo 'wait: 600' >~/slow.yaml
    sudo oxikube cluster create dev --nodes 2 --port 8080:30080 --config ~/slow.yaml
    prints '^600 user$' stat -c '%a %U' ~/.kube/config
    prints '^0::/system.slice/oxikube-[0-9]+.scope$' cat "/proc/$(sudo cat /var/lib/oxikube-clusters/dev/supervisor.pid)/cgroup"
}

disposable_use() {
    k run web --image=$image --override-type=strategic \
        --overrides='{"spec": {"nodeName": "dev-worker", "containers": [{"name": "web", "resources": {"limits": {"memory": "64Mi"}}}]}}' \
        --labels=app=web --command -- httpd -f -h /etc
    k create service nodeport web --tcp=80 --node-port=30080
    eventually prints '^web$' curl -fsS -m 10 http://127.0.0.1:8080/hostname
    sudo systemctl daemon-reload
    prints '^67108864$' k exec web -- cat /sys/fs/cgroup/memory.max
    eventually prints Debian k exec web -- wget -qO- http://far.test./os-release
    sudo oxikube cluster stop-node dev worker
    not pgrep -f 'httpd -f -h /etc'
    sudo oxikube cluster start-node dev worker
    eventually prints '^web$' curl -fsS -m 10 http://127.0.0.1:8080/hostname
    sudo oxikube cluster save dev ~/dev.backup
}

disposable_delete() {
    sudo oxikube cluster delete dev
    prints 'web .*Running' oxikube cluster run --from ~/dev.backup -- oxikube kubectl get pods
    rm ~/dev.backup
    host_state | diff ~/before -
    not pgrep -a 'oxikube|pause|containerd-shim'
    not grep oxikube ~/.kube/config /proc/mounts
    not grep . <<<"$(sudo find /sys/fs/cgroup /var/lib/oxikube-clusters -mindepth 1 -path '*oxikube*')"
}

user_manager_on() {
    systemctl unmask user@.service
    loginctl enable-linger user
    systemctl start "user@$(id -u user)"
}

user_manager_off() {
    loginctl disable-linger user
    logout_user
    systemctl mask user@.service
}

# This and the next three run as an ordinary user, without sudo.
rootless_create() {
    echo 'wait: 600' | oxikube cluster create dev --nodes 2 --port 8080:30080 --config -
    k create service nodeport web --tcp=80:8080 --node-port=30080
    k apply -f - <<EOF
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}]
  template:
    metadata: {labels: {app: web}}
    spec:
      nodeSelector: {kubernetes.io/hostname: dev-worker}
      securityContext: {runAsUser: 1234}
      containers:
      - name: web
        image: $image
        command: [httpd, -f, -p, "8080", -h, /data]
        resources: {limits: {memory: 64Mi}}
        volumeMounts: [{name: data, mountPath: /data}]
EOF
    eventually k exec web-0 -- sh -c 'echo kept >/data/row'
}

rootless_use() {
    eventually prints '^kept$' curl -fsS -m 10 http://127.0.0.1:8080/row
    eventually prints '^kept$' k exec web-0 -- timeout 20 wget -qO- web/row
    prints '^67108864$' k exec web-0 -- cat /sys/fs/cgroup/memory.max
    not pgrep -a -u root 'oxikube|containerd|httpd'
}

rootless_start() {
    prints Stopped oxikube cluster list
    oxikube cluster start dev
}

rootless_delete() {
    oxikube cluster delete dev
    not pgrep -a 'oxikube|pause|containerd-shim'
    not grep . <<<"$(find /sys/fs/cgroup ~/.local/state/oxikube/clusters -mindepth 1 -path '*oxikube*')"
}

watchdog_is() { prints "^$1\$" cat /sys/class/watchdog/watchdog0/state; }

# A node arms its watchdog only if two others answer. These two are at loopback addresses, where it answers itself.
fencing_armed() {
    oxikube up --service --fast-failover --wait 300
    watchdog_is inactive
    for number in 2 3; do
        k create -f - <<<"apiVersion: v1
kind: Node
metadata: {name: peer-$number, annotations: {oxikube.io/peer-probe: '10265 00'}}
status: {addresses: [{type: InternalIP, address: 127.0.0.$number}]}"
    done
    k create -f - <<<"apiVersion: apps/v1
kind: StatefulSet
metadata: {name: writer}
spec: {selector: {matchLabels: {app: writer}},
        template: {metadata: {labels: {app: writer}},
        spec: {terminationGracePeriodSeconds: 1, containers: [{name: main, image: '$image', command: [sleep, 1d]}]}}}"
    eventually k exec writer-0 -- true
    eventually watchdog_is active
    prints '^6$' cat /sys/class/watchdog/watchdog0/timeout
}

# Here and in fencing_crash, a reset would end the session.
fencing_restart() {
    systemctl stop oxikube
    watchdog_is inactive
    sleep 15
    systemctl start oxikube
    eventually watchdog_is active
}

fencing_crash() {
    local container
    container=$(container_id writer-0)
    kill -KILL "$(daemon_pid)"
    sleep 15
    eventually prints 'resumed the suspended pods' journalctl -u oxikube "_PID=$(daemon_pid)"
    eventually k exec writer-0 -- true
    [ "$(container_id writer-0)" = "$container" ]
    eventually watchdog_is active
}

fencing_hang() {
    touch /run/before-hang
    sync
    kill -STOP "$(daemon_pid)"
}

fencing_after_reset() {
    eventually k exec writer-0 -- true
    eventually watchdog_is active
    reset
    watchdog_is inactive
}

# The daemon executes the new binary in place, and the previous one restarts the unit after a failure.
cluster_upgrade() {
    local container pid
    run_pod stays
    container=$(container_id stays)
    cp /opt/current /opt/newer && echo >>/opt/newer
    prints 'it was rolled back' not oxikube upgrade /opt/newer --timeout 1s
    pid=$(property MainPID)
    [ "$pid" = "$(daemon_pid)" ]
    cmp /opt/current "/proc/$pid/exe"
    grep -q '^ExecStart=@/usr/local/bin/oxikube oxikube' $unit
    prints 'Upgraded 1 node' oxikube upgrade /opt/newer
    cmp /opt/newer "/proc/$pid/exe"
    prints 'The cluster runs Kubernetes 1.37' oxikube upgrade --kubernetes-version 1.37
    [ "$(property MainPID) $(property ActiveState) $(container_id stays)" = "$pid active $container" ]
    rm /opt/newer
}

for check; do
    echo "--- $check"
    "$check"
done
