# A standby beside kubeadm's etcd, which takes over its addresses. See docs/guides/standby.md.
#
# Change the registry, the three members in --initial-cluster and --standby-of, and in the other
# flags the name node1 and the address 10.0.0.1. Then copy it to /etc/kubernetes/manifests/.
apiVersion: v1
kind: Pod
metadata:
  name: vard-http
  namespace: kube-system
spec:
  hostNetwork: true
  priority: 2000001000
  priorityClassName: system-node-critical
  securityContext:
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: vard-http
      image: registry.example.com/vard-http/etcd:0.15.0
      imagePullPolicy: IfNotPresent
      command:
        - etcd
        - --advertise-client-urls=https://10.0.0.1:2479
        - --cert-file=/etc/kubernetes/pki/etcd/server.crt
        - --claim-version=3.5.24
        - --client-cert-auth=true
        - --data-dir=/var/lib/vard-http
        - --enable-v2=false
        - --experimental-initial-corrupt-check=true
        - --experimental-watch-progress-notify-interval=5s
        - --history-bytes=1073741824
        - --initial-advertise-peer-urls=https://10.0.0.1:2480
        - --initial-cluster=node1=https://10.0.0.1:2480,node2=https://10.0.0.2:2480,node3=https://10.0.0.3:2480
        - --key-file=/etc/kubernetes/pki/etcd/server.key
        - --listen-client-urls=https://127.0.0.1:2479,https://10.0.0.1:2479
        - --listen-metrics-urls=http://127.0.0.1:2481
        - --listen-peer-urls=https://10.0.0.1:2480
        - --name=node1
        - --peer-cert-file=/etc/kubernetes/pki/etcd/peer.crt
        - --peer-client-cert-auth=true
        - --peer-key-file=/etc/kubernetes/pki/etcd/peer.key
        - --peer-trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt
        - --snapshot-count=10000
        - --standby-cacert=/etc/kubernetes/pki/etcd/ca.crt
        - --standby-cert=/etc/kubernetes/pki/etcd/peer.crt
        - --standby-key=/etc/kubernetes/pki/etcd/peer.key
        - --standby-of=https://10.0.0.1:2379,https://10.0.0.2:2379,https://10.0.0.3:2379
        - --takeover-client-urls=https://127.0.0.1:2379,https://10.0.0.1:2379
        - --trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt
      ports:
        - {name: probe-port, containerPort: 2481, protocol: TCP}
      startupProbe:
        httpGet: {scheme: HTTP, host: 127.0.0.1, port: probe-port, path: "/readyz?exclude=non_learner"}
        initialDelaySeconds: 10
        periodSeconds: 10
        timeoutSeconds: 15
        failureThreshold: 24
      livenessProbe:
        httpGet: {scheme: HTTP, host: 127.0.0.1, port: probe-port, path: /livez}
        initialDelaySeconds: 10
        periodSeconds: 10
        timeoutSeconds: 15
        failureThreshold: 8
      readinessProbe:
        httpGet: {scheme: HTTP, host: 127.0.0.1, port: probe-port, path: "/readyz?exclude=non_learner"}
        periodSeconds: 1
        timeoutSeconds: 15
        failureThreshold: 3
      resources:
        requests:
          cpu: 250m
          memory: 256Mi
      # The user remains root, because kubeadm's keys and data directory belong to root.
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop: [ALL]
        readOnlyRootFilesystem: true
      volumeMounts:
        - {name: etcd-data, mountPath: /var/lib/vard-http}
        - {name: etcd-certs, mountPath: /etc/kubernetes/pki/etcd}
  volumes:
    - name: etcd-certs
      hostPath: {path: /etc/kubernetes/pki/etcd, type: DirectoryOrCreate}
    - name: etcd-data
      hostPath: {path: /var/lib/vard-http, type: DirectoryOrCreate}
