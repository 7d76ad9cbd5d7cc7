name: oxikube cluster
description: Creates a Kubernetes cluster with oxikube, and puts kind and kubectl on PATH. Takes the inputs of helm/kind-action.
branding: {icon: box, color: orange}

inputs:
  source:
    description: An oxikube binary, or a directory or base URL with the output of `make dist`. By default, the release of this action
  cluster_name: {description: Name of the cluster, default: chart-testing}
  config: {description: Configuration file in kind's format}
  kubeconfig: {description: File to add the context to}
  kubernetes_version: {description: "Kubernetes version, such as 1.35. An alternative to node_image"}
  node_image: {description: A kindest/node image. Only the Kubernetes version in its tag is used}
  wait: {description: Passed to `kind create cluster --wait`, default: 60s}
  verbosity: {description: Passed to `kind --verbosity`, default: "0"}
  install_only: {description: Install the commands and create no cluster, default: "false"}
  registry: {description: Start a local registry, default: "false"}
  registry_name: {description: Host name of the registry, default: kind-registry}
  registry_port: {description: Port of the registry, default: "5000"}
  cloud_provider: {description: Always in effect. LoadBalancer Services get the nodes' addresses}
  ignore_failed_clean: {description: Always in effect. There is no cleanup step}
  version: {description: Ignored with a warning. The action's ref selects the version}
  kubectl_version: {description: Ignored with a warning. The runner's kubectl is used if it has one}
  registry_image: {description: Ignored with a warning}
  registry_enable_delete: {description: Ignored with a warning}

outputs:
  LOCAL_REGISTRY:
    description: Address of the local registry
    value: ${{ steps.cluster.outputs.LOCAL_REGISTRY }}

runs:
  using: composite
  steps:
    - id: cluster
      shell: bash
      run: '"$GITHUB_ACTION_PATH/packaging/action.sh"'
      env:
        ACTION_REPOSITORY: ${{ github.action_repository }}
        INPUT_SOURCE: ${{ inputs.source }}
        INPUT_CLUSTER_NAME: ${{ inputs.cluster_name }}
        INPUT_CONFIG: ${{ inputs.config }}
        INPUT_KUBECONFIG: ${{ inputs.kubeconfig }}
        INPUT_KUBERNETES_VERSION: ${{ inputs.kubernetes_version }}
        INPUT_NODE_IMAGE: ${{ inputs.node_image }}
        INPUT_WAIT: ${{ inputs.wait }}
        INPUT_VERBOSITY: ${{ inputs.verbosity }}
        INPUT_INSTALL_ONLY: ${{ inputs.install_only }}
        INPUT_REGISTRY: ${{ inputs.registry }}
        INPUT_REGISTRY_NAME: ${{ inputs.registry_name }}
        INPUT_REGISTRY_PORT: ${{ inputs.registry_port }}
        INPUT_CLOUD_PROVIDER: ${{ inputs.cloud_provider }}
        INPUT_VERSION: ${{ inputs.version }}
        INPUT_KUBECTL_VERSION: ${{ inputs.kubectl_version }}
        INPUT_REGISTRY_IMAGE: ${{ inputs.registry_image }}
        INPUT_REGISTRY_ENABLE_DELETE: ${{ inputs.registry_enable_delete }}
