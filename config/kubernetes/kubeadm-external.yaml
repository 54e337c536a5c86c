# This configuration makes kubeadm use three members that run elsewhere. See docs/guides/kubernetes.md.
#
#   kubeadm init --config kubeadm-external.yaml
#
# Start the members with --claim-version=3.5.24: kubeadm rejects an older etcd.
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v1.34.3
controlPlaneEndpoint: 10.0.0.100:6443
etcd:
  external:
    endpoints:
      - https://10.0.0.1:2379
      - https://10.0.0.2:2379
      - https://10.0.0.3:2379
    caFile: /etc/kubernetes/pki/etcd/ca.crt
    certFile: /etc/kubernetes/pki/apiserver-etcd-client.crt
    keyFile: /etc/kubernetes/pki/apiserver-etcd-client.key
