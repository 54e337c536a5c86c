#!/bin/sh
# The container images install this script as `etcd`, for manifests that were written for etcd.
set -eu

# The default image configures a member through these variables. They would conflict with the
# manifest's flags, so each is removed unless the user has changed it.
if [ "${VARD_DATA_DIR-}" = /var/lib/vard-http/data ]; then
    for default in \
        VARD_DATA_DIR=/var/lib/vard-http/data \
        VARD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379 \
        VARD_ADVERTISE_CLIENT_URLS=http://localhost:2379 \
        VARD_LISTEN_PEER_URLS=http://0.0.0.0:2380 \
        VARD_LISTEN_METRICS_URLS=http://127.0.0.1:2381
    do
        name=${default%%=*}
        if [ "$name=$(printenv "$name")" = "$default" ]; then
            unset "$name"
        fi
    done
fi

# Kubernetes needs this claim. It comes first, so that the manifest's own flag overrides it.
if [ -z "${ETCD_CLAIM_VERSION+set}${VARD_CLAIM_VERSION+set}" ]; then
    set -- --claim-version=3.5.24 "$@"
fi

exec vard-http "$@"
