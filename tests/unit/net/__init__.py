"""Tests of vard_http.net: HTTP/1, HTTP/2, and the limits on connections and memory."""
