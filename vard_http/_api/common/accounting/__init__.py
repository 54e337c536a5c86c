"""Records who sends which requests to a member, and which of them are slow.

Both APIs report to one `Accounting` (recorder.py). It samples frequent requests (sampling.py), sums
them by client, method and key prefix (traffic.py), and lists the slow ones (slow.py). Its memory is
bounded whatever clients send. `vard_http._monitoring.reports` serves the results.

Start with recorder.py.
"""
