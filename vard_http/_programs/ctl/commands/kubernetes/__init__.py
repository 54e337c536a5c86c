"""`vardctl kubernetes`: reads and writes the store for vard_http/_base/kube, which decides."""
