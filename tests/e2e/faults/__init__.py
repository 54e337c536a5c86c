"""Injects faults into real clusters and checks what their clients observed.

One such run is called a campaign; campaign.py is the entry point.
"""
