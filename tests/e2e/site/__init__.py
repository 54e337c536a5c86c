"""Tests of the commands that change a site, against its running cluster."""
