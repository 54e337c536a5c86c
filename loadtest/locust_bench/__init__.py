"""What runs inside Locust for the rows of cases/locust_users.py.

capacity_users.py or loadtest/locustfile.py makes the load, and recorder.py records it.
"""
