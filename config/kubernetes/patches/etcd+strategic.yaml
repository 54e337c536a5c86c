# This optional patch removes privileges from kubeadm's etcd pod. The user remains root, because
# kubeadm's keys and data directory belong to root.
spec:
  containers:
    - name: etcd
      resources:
        requests:
          cpu: 250m
          memory: 256Mi
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop: [ALL]
        readOnlyRootFilesystem: true
