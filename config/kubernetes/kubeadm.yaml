# This configuration makes kubeadm run vard_http as its local etcd. See docs/guides/kubernetes.md.
#
#   kubeadm init --config kubeadm.yaml
#
# Change the node's name and address, the endpoint, the Kubernetes version and the registry.
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
nodeRegistration:
  name: node1
localAPIEndpoint:
  advertiseAddress: 10.0.0.1
patches:
  directory: /etc/kubernetes/patches  # Copy patches/ there.
---
# kubeadm stores this part in the cluster, and uses it for every `join` and `upgrade`.
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v1.34.3
controlPlaneEndpoint: 10.0.0.100:6443
etcd:
  local:
    # kubeadm appends /etcd to the repository. The tag must be a semantic version.
    imageRepository: registry.example.com/vard-http
    imageTag: 0.15.0
    extraArgs:
      - name: claim-version
        value: 3.5.24
      - name: history-bytes  # See docs/guides/kubernetes-undo.md.
        value: "1073741824"
