"""The parts of `make bench-locust`, whose command is loadtest/locust_reports.py.

plan.py lists what is measured, and measure.py runs Locust once. Inside Locust, capacity_users.py or
loadtest/locustfile.py makes the load, and recorder.py records it. summary.py turns the results into
tables, chart.py draws them, and output.py writes the page and the other files.
"""
