"""Tests of elections, catching up and membership changes."""
