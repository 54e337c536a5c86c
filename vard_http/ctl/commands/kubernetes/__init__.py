"""`vardctl kubernetes`: reads and writes the store for vard_http/kube, which decides."""
