"""One node with a real kubelet and containerd, without systemd, an image builder or a registry.

A scenario runs inside the node's namespaces, so it reaches the pods by their names. No route leads
out of them.
"""
