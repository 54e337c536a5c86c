"""Commands that administer members, users and storage."""
