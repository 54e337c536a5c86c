# docker build -t vard-http .
# docker run -p 127.0.0.1:2379:2379 -v vard-data:/var/lib/vard-http vard-http
#
# Flags go after the name of the image, as they go after `vard-http`. What is set below is
# overridden by its variable only, as in -e VARD_ADVERTISE_CLIENT_URLS=http://10.0.0.1:2379: like
# etcd, vard-http refuses a setting that has a variable and a flag. Three nodes: config/compose.yaml.
#
# docker build --target etcd -t vard-http/etcd .
#
# This second image replaces etcd's image in an existing manifest. See docs/guides/kubernetes.md.

# To pin the base, pass --build-arg BASE=python@sha256:...
ARG BASE=python:3.14-slim-bookworm

FROM $BASE AS build
WORKDIR /src
COPY pyproject.toml constraints.txt README.md LICENSE ./
COPY scripts/build_manual.py scripts/
COPY docs docs
COPY vard_http vard_http
RUN python -m venv /opt/vard-http \
    && /opt/vard-http/bin/pip install --no-cache-dir --constraint constraints.txt '.[s3]'
COPY config/etcd.sh ./
RUN install -m 755 etcd.sh /opt/vard-http/bin/etcd

# Manifests for etcd expect an image that runs as root and has no entry point or settings.
# kubeadm's manifest, for example, names no user and mounts keys that only root can read.
FROM $BASE AS etcd
COPY --from=build /opt/vard-http /opt/vard-http
RUN ln -s /opt/vard-http/bin/etcd /opt/vard-http/bin/vard-http /opt/vard-http/bin/vardctl /usr/local/bin/
WORKDIR /var/lib/etcd
EXPOSE 2379 2380
CMD ["/usr/local/bin/etcd"]

FROM $BASE
RUN groupadd --gid 2379 vard-http \
    && useradd --uid 2379 --gid 2379 --home-dir /var/lib/vard-http --create-home vard-http \
    && chmod 700 /var/lib/vard-http
COPY --from=build /opt/vard-http /opt/vard-http
RUN ln -s /opt/vard-http/bin/etcd /usr/local/bin/
COPY config/healthcheck.py /opt/vard-http/healthcheck.py
# Metrics have a listener of their own, which stays plain when the clients' has TLS: the health
# check asks there.
ENV PATH=/opt/vard-http/bin:$PATH \
    VARD_DATA_DIR=/var/lib/vard-http/data \
    VARD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379 \
    VARD_ADVERTISE_CLIENT_URLS=http://localhost:2379 \
    VARD_LISTEN_PEER_URLS=http://0.0.0.0:2380 \
    VARD_LISTEN_METRICS_URLS=http://127.0.0.1:2381
# By number, so that an orchestrator can tell that it is not root.
USER 2379:2379
WORKDIR /var/lib/vard-http
VOLUME /var/lib/vard-http
EXPOSE 2379 2380
HEALTHCHECK --interval=10s --timeout=3s --start-period=10s CMD ["python", "/opt/vard-http/healthcheck.py"]
ENTRYPOINT ["vard-http"]
