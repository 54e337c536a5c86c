"""Tests of clusters that find their members through a discovery service."""
