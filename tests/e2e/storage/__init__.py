"""Tests of a member's files, on disks that fill up, hang or lose them."""
