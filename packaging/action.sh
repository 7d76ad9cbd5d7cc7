#!/usr/bin/env bash
# The logic of action.yml, which passes each input as INPUT_NAME.
set -euo pipefail
repository=$(dirname "$(realpath "$0")")/..
prefix=$RUNNER_TEMP/oxikube

fail() { echo "::error title=oxikube::$*" >&2; exit 1; }
warn() { echo "::warning title=oxikube::$*"; }
as_root() { if [ $EUID = 0 ]; then "$@"; else sudo --non-interactive "$@"; fi; }

check_inputs() {
    local name variable
    [ "$(uname)" = Linux ] || fail "this action needs a Linux runner"
    for name in install_only registry cloud_provider; do
        variable=INPUT_${name^^}
        [[ ${!variable} =~ ^(true|false|)$ ]] || fail "input $name must be true or false"
    done
    for name in version kubectl_version registry_image registry_enable_delete; do
        variable=INPUT_${name^^}
        [ -z "${!variable}" ] || warn "input $name is ignored"
    done
    if [ -n "$INPUT_KUBERNETES_VERSION" ]; then
        [ -z "$INPUT_NODE_IMAGE" ] || fail "set only one of the inputs kubernetes_version and node_image"
        INPUT_NODE_IMAGE=kindest/node:v${INPUT_KUBERNETES_VERSION#v}
    fi
    [[ $INPUT_REGISTRY_NAME =~ ^[A-Za-z0-9][A-Za-z0-9.-]*$ ]] || fail "input registry_name must be a host name"
    [ "$INPUT_CLOUD_PROVIDER" != true ] || warn "LoadBalancer addresses are reachable only inside the cluster. From the runner, use extraPortMappings"
    as_root true || fail "real nodes need root, or sudo without a password"
}

install_binary() {
    local version source=$INPUT_SOURCE
    if [ -z "$source" ]; then
        [ -n "$ACTION_REPOSITORY" ] || fail "a local copy of this action has no release. Set the input source"
        version=$(sed -n 's/^version = "\(.*\)"$/\1/p' "$repository/Cargo.toml")
        source=$GITHUB_SERVER_URL/$ACTION_REPOSITORY/releases/download/v$version
    fi
    if [ -f "$source" ]; then
        install -C -D -m 755 "$source" "$prefix/bin/oxikube"
    else
        sh "$repository/install.sh" --prefix "$prefix" "$source" >/dev/null || fail "cannot install oxikube. Check the input source"
    fi
}

# They are on PATH only for the rest of this job; the runner's own kind stays as it is.
install_commands() {
    install -m 755 "$repository/packaging/kind-with-sudo.sh" "$prefix/bin/kind"
    command -v kubectl >/dev/null || ln -sf oxikube "$prefix/bin/kubectl"
    echo "$prefix/bin" >>"$GITHUB_PATH"
    as_root env PATH="$PATH" "$repository/scripts/deps" run
    "$prefix/bin/oxikube" --version
}

create_cluster() {
    local flags=(${INPUT_CLUSTER_NAME:+"--name=$INPUT_CLUSTER_NAME"} ${INPUT_CONFIG:+"--config=$INPUT_CONFIG"})
    flags+=(${INPUT_KUBECONFIG:+"--kubeconfig=$INPUT_KUBECONFIG"} ${INPUT_NODE_IMAGE:+"--image=$INPUT_NODE_IMAGE"})
    flags+=(${INPUT_WAIT:+"--wait=$INPUT_WAIT"} ${INPUT_VERBOSITY:+"--verbosity=$INPUT_VERBOSITY"})
    if [ "$INPUT_REGISTRY" = true ]; then
        local entry="127.0.0.1 $INPUT_REGISTRY_NAME"
        grep -qxF "$entry" /etc/hosts || printf '\n%s\n' "$entry" | as_root tee -a /etc/hosts >/dev/null
        flags+=("--registry=$INPUT_REGISTRY_PORT")
        echo "LOCAL_REGISTRY=$INPUT_REGISTRY_NAME:$INPUT_REGISTRY_PORT" >>"$GITHUB_OUTPUT"
    fi
    "$prefix/bin/kind" create cluster "${flags[@]}"
}

check_inputs
install_binary
install_commands
[ "$INPUT_INSTALL_ONLY" = true ] || create_cluster
