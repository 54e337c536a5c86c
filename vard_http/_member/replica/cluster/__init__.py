"""Membership: joining, announcing this member, and checking and proposing changes."""
