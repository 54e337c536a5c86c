"""Tests of vard_http._listener: HTTP/1, HTTP/2, and the limits on connections and memory."""
