"""Tests of vard_http._member.net: HTTP/1, HTTP/2, and the limits on connections and memory."""
