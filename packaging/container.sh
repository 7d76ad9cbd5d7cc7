#!/bin/sh
# The image's entry point. `serve` runs a cluster on port 6443, `health` checks it, and `kubeconfig [URL]` prints credentials for it. Anything else is
# a command of oxikube.
set -eu
self=/usr/local/bin/oxikube-container
# Links to the administrator's kubeconfig once the cluster is ready.
ready=/tmp/.oxikube-ready

fail() { echo "Error: $*" >&2; exit 1; }

# CAP_NET_ADMIN and CAP_SYS_ADMIN.
is_privileged() { [ $((0x$(sed -n 's/^CapBnd:\s*//p' /proc/self/status) & 0x201000)) = $((0x201000)) ]; }

serve() {
    [ -z "${OXIKUBE_TOKEN:-}" ] || printf %s "$OXIKUBE_TOKEN" | grep -Eqxz '[a-z0-9]{6}\.[a-z0-9]{16}' ||
        fail "OXIKUBE_TOKEN must be 6 and 16 lowercase letters or digits, joined by a dot. To make one: oxikube kubeadm token generate"
    [ -w /tmp ] || fail "/tmp is not writable. Add --tmpfs /tmp"
    rm -f $ready
    case " $* " in
    *' --simulated '* | *' --from'[\ =]*) ;;
    *)
        if is_privileged; then serve_real "$@"; fi
        set -- --simulated "$@"
        ;;
    esac
    echo "Starting a simulated cluster: pods become Ready but run nothing. Real pods need --privileged --user 0."
    exec tini -s -e 143 -- oxikube cluster run --api-address 0.0.0.0:6443 "$@" -- $self follow-simulated
}

follow_simulated() {
    announce
    tail --follow=name --pid="$(cat "$OXIKUBE_CLUSTERS_DIR/$OXIKUBE_CLUSTER/supervisor.pid")" "$OXIKUBE_CLUSTERS_DIR/$OXIKUBE_CLUSTER/oxikube-cluster.log"
    fail "the cluster has exited"
}

# Does not return.
serve_real() {
    [ "$(id -u)" = 0 ] || fail "real pods need root. Add --user 0, or run: serve --simulated"
    echo "Starting a cluster with real pods."
    # As after a reboot, a restarted container must not find its old sockets and process IDs.
    for directory in /run/oxikube /run/containerd /run/netns; do mount --mkdir -t tmpfs -o mode=711 tmpfs $directory; done
    mount --make-rshared /
    [ -s /etc/machine-id ] || tr -d - </proc/sys/kernel/random/uuid >/etc/machine-id
    # In the host's cgroup namespace, the kubelet would take another node's pod cgroups for its own.
    [ ! -e /sys/fs/cgroup/cgroup.controllers ] || exec unshare --cgroup $self run-node "$@"
    run_node "$@"
}

# cgroup v2 gives controllers only to the children of a cgroup that has no processes.
vacate_root_cgroup() {
    umount /sys/fs/cgroup
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    mkdir -p /sys/fs/cgroup/init
    # A health check may join the root at any moment.
    for _ in $(seq 50); do
        for pid in $(cat /sys/fs/cgroup/cgroup.procs); do echo "$pid" 2>/dev/null >/sys/fs/cgroup/init/cgroup.procs || true; done
        if sed 's/[a-z_]\+/+&/g' /sys/fs/cgroup/cgroup.controllers 2>/dev/null >/sys/fs/cgroup/cgroup.subtree_control; then return; fi
    done
    fail "cannot enable the cgroup controllers in this container"
}

run_node() {
    [ ! -e /sys/fs/cgroup/cgroup.controllers ] || vacate_root_cgroup
    (
        until oxikube status >/dev/null 2>&1; do sleep 0.5; done
        export KUBECONFIG=/etc/kubernetes/admin.conf
        announce
    ) &
    exec tini -s -- oxikube up --foreground "$@"
}

announce() {
    # The data of a real cluster may have the token of an earlier container.
    kubectl --namespace kube-system delete secrets,clusterrolebindings --selector oxikube.io/container-token >/dev/null 2>&1
    [ -z "${OXIKUBE_TOKEN:-}" ] || add_token "${OXIKUBE_TOKEN%.*}" "${OXIKUBE_TOKEN#*.}"
    mkdir -p /tmp/.kube
    [ -e /tmp/.kube/config ] || ln -sf $ready /tmp/.kube/config
    ln -s "$KUBECONFIG" $ready
    echo "The cluster is ready. For its kubeconfig: docker exec CONTAINER kubeconfig"
}

add_token() {
    kubectl create -f - >/dev/null <<END
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: "oxikube:container-token", labels: {oxikube.io/container-token: ""}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: User, name: "system:bootstrap:$1"}]
---
apiVersion: v1
kind: Secret
metadata: {name: "bootstrap-token-$1", namespace: kube-system, labels: {oxikube.io/container-token: ""}}
type: bootstrap.kubernetes.io/token
stringData: {token-id: "$1", token-secret: "$2", usage-bootstrap-authentication: "true"}
END
}

health() {
    [ -e $ready ] || fail "the cluster is not ready. See the container's log"
    kubectl --kubeconfig $ready --request-timeout=8s get --raw /readyz
}

kubeconfig() {
    server=${1:-https://127.0.0.1:6443}
    printf %s "$server" | grep -Eqxz 'https://[][A-Za-z0-9_.:-]+/?' || fail "usage: kubeconfig [https://HOST:PORT]"
    for _ in $(seq 1200); do if [ -e $ready ]; then break; fi; sleep 0.1; done
    health >/dev/null
    # The certificate cannot list the addresses that the port is published on.
    kubectl --kubeconfig $ready config view --flatten | sed "s|^\( *\)server: .*|\1server: $server\n\1tls-server-name: kubernetes|"
}

[ "${0##*/}" != kubeconfig ] || set -- kubeconfig "$@"
case ${1:-} in
serve | health | kubeconfig) "$@" ;;
follow-simulated) follow_simulated ;;
run-node) shift && run_node "$@" ;;
*) exec oxikube "$@" ;;
esac
