#!/usr/bin/env bash
# The `kind` of the GitHub Action. Scripts call kind without sudo, and real nodes need root.
oxikube=$(dirname "$(realpath "$0")")/oxikube
[ $EUID != 0 ] || exec "$oxikube" kind "$@"
# sudo closes the descriptor of `--config <(...)`, so this shell stays to hold it open.
sudo --non-interactive --preserve-env env PATH="$PATH" "$oxikube" kind "${@//\/dev\/fd\///proc/$$/fd/}"
exit $?
